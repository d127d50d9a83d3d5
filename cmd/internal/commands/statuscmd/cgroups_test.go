package statuscmd

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestCgroupWarningsGroupReadyNodes(t *testing.T) {
	nodes := []api.NodeListStub{
		{Name: "complete", Status: cluster.NodeStatusReady},
		{Name: "gone", Status: cluster.NodeStatusDown, MissingCgroups: []string{"cpu"}},
		{Name: "guest", Status: cluster.NodeStatusReady, MissingCgroups: []string{"memory", "pids"}},
	}
	for _, name := range strings.Fields("pi1 pi2 pi3 pi4 pi5 pi6") {
		nodes = append(nodes, api.NodeListStub{Name: name, Status: cluster.NodeStatusReady, MissingCgroups: []string{"memory"}})
	}
	lines := cgroupWarnings(nodes)
	if len(lines) != 2 || !strings.HasPrefix(lines[0], "On guest, pi1, pi2, pi3, pi4 and 2 more, the memory cgroup") ||
		!strings.Contains(lines[0], "cgroup_enable=memory") || !strings.HasPrefix(lines[1], "On guest, the pids cgroup") {
		t.Errorf("got %q, want a grouped memory warning and a pids warning", lines)
	}
}
