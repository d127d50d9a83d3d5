package scheduler

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// A port only collides on its own address, and is placed on nodes that have its host network.
func TestPortsOnHostNetworks(t *testing.T) {
	const node = "n1 net=default:10.0.0.1 net=lan:192.168.1.1:90 net=same:10.0.0.1 dynamic=20000-20001 meta.net=lan"
	for _, row := range []struct{ node, group, want, lack string }{
		{node, "count=1 static=a:80@lan", "a=192.168.1.1:80", ""},
		{node, "count=1 static=a:80@${meta.net}", "a=192.168.1.1:80", ""},
		{node, "count=1 static=a:80@lan static=b:80", "a=192.168.1.1:80 b=10.0.0.1:80", ""},
		{node, "count=1 static=a:80@same static=b:80", "", "network: reserved port collision b=80"},
		{node, "count=1 static=a:80@default", "a=10.0.0.1:80", ""},
		{node, "count=1 static=a:90@lan", "", "network: reserved port collision a=90"},
		{node, "count=1 static=a:90", "a=10.0.0.1:90", ""},
		{node, "count=1 static=a:80@wan", "", `missing host network "wan"`},
		{node, "count=2 static=a:80@lan", "a=192.168.1.1:80", "network: reserved port collision a=80"},
		{node, "count=2 static=a:80!", "a=10.0.0.1:80 a=10.0.0.1:80", ""},
		{node, "count=1 dynamic=a@lan dynamic=b@lan dynamic=c dynamic=d", "a=192.168.1.1:2000x b=192.168.1.1:2000x c=10.0.0.1:2000x d=10.0.0.1:2000x", ""},
		{node, "count=1 dynamic=a@lan dynamic=b@lan dynamic=c@lan", "", "network: no free dynamic port"},
		{node, "count=1 mode=bridge", "", cluster.NoNetworks},
		{node + " " + cluster.AttributeNetworks + "=1", "count=1 mode=bridge static=a:80", "a=10.0.0.1:80", ""},
		{node, "count=1 mode=host static=a:80", "a=10.0.0.1:80", ""},
	} {
		w := newClusterSim()
		w.addNode(strings.Fields(row.node))
		w.setJob("batch / web " + row.group)
		plan := w.schedule()
		var got []string
		for _, place := range plan.Places {
			for _, port := range place.Ports {
				value := fmt.Sprintf("%s=%s:%d", port.Label, port.HostIP, port.Value)
				if strings.Contains(row.want, "2000x") {
					value = value[:len(value)-1] + "x"
				}
				got = append(got, value)
			}
		}
		lack := ""
		for lack = range plan.Eval.FailedTGAllocs["web"].DimensionExhausted {
		}
		for lack = range plan.Eval.FailedTGAllocs["web"].ConstraintFiltered {
		}
		if strings.Join(got, " ") != row.want || lack != row.lack {
			t.Errorf("%s: %q, %q; want %q, %q", row.group, got, lack, row.want, row.lack)
		}
	}
}

// Ports on a host network's address are accounted for and released.
func TestHostNetworkPortsAreReleased(t *testing.T) {
	w := newClusterSim()
	w.addNode(strings.Fields("n1 net=default:10.0.0.1 net=lan:192.168.1.1"))
	w.setJob("batch / web static=a:80@lan dynamic=b")
	plan := w.schedule()
	place, empty := &plan.Places[0], Node{Node: w.nodes[0]}
	full := empty.With(place)
	if lack := full.Lacks(place); lack != "network: reserved port collision a=80" || !full.Elsewhere["192.168.1.1"].Has(80) || full.Ports.Has(80) {
		t.Errorf("lacks %q of %v, %v; want a collision on port 80 of 192.168.1.1 only", lack, full.Ports, full.Elsewhere)
	}
	if again := full.Minus(w.allocs[0]); again.Elsewhere != nil || len(again.Ports) != 0 || again.Lacks(place) != "" {
		t.Errorf("remaining ports = %v and %v, want none", again.Ports, again.Elsewhere)
	}
}
