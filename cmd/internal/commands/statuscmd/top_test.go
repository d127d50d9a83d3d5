package statuscmd

import (
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
)

func TestTopFormatsUsage(t *testing.T) {
	read, written := trafficRates(&cluster.Traffic{In: 100, Out: 9000}, &cluster.Traffic{In: 3100, Out: 4000}, 2) // a process that wrote data has exited
	used := []taskUsage{
		{Name: "web.app[10]", ContainerName: "web.app[10]", Task: "server", Node: "a", CPU: 12.34, Memory: 300 << 20, Read: read, Written: written},
		{Name: "web.app[9]", ContainerName: "web.app[9]", Task: "server", Node: "b", CPU: 150, Memory: 12 << 30, Received: new(2.5e6), Sent: new(0.0)},
	}
	slices.SortFunc(used, topOrders["cpu"])
	w := usageSampler{unresponsive: map[string]bool{"c": true}}
	want := `2 tasks on 2 nodes, using 1.6 cores and 12.3 GiB
Node "c" did not report resource usage

Name         Task    Node  CPU      Memory    Read      Written  Received  Sent
web.app[9]   server  b     150.0 %  12.0 GiB  -         -        2.5 MB/s  0 B/s
web.app[10]  server  a     12.3 %   300 MiB   1.5 kB/s  0 B/s    -         -`
	if got := strings.Join(w.lines(&cli.Output{}, used), "\n"); got != want {
		t.Errorf("it is\n%s\nwant\n%s", got, want)
	}
	for order, first := range map[string]string{"memory": "web.app[9]", "disk": "web.app[10]", "network": "web.app[9]", "name": "web.app[9]"} {
		if slices.SortFunc(used, topOrders[order]); used[0].Name != first {
			t.Errorf("sorted by %s: first = %s, want %s", order, used[0].Name, first)
		}
	}
}
