package scheduler

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// A lost volume is never reported as one that has yet to be created.
func TestLostVolumeIsNotReportedAsNew(t *testing.T) {
	for name, c := range map[string]struct {
		lose func(*clusterSim)
		want string
	}{
		"node removed":                    {func(w *clusterSim) { w.nodes = w.nodes[:1] }, "which is gone"},
		"node removed and volume deleted": {func(w *clusterSim) { w.nodes, w.volumes = w.nodes[:1], nil }, "which held data before"},
		"only an old copy is left": {func(w *clusterSim) {
			w.nodes[1] = w.nodes[1].WithVolumeCopies([]cluster.Volume{{ID: cluster.ID{1}, Namespace: w.job.Namespace, Name: "data"}})
			w.volumes, w.allocs = nil, nil
		}, "which held data before"},
	} {
		w := newClusterSim()
		for _, command := range []string{"node n1 driver.raw_exec.host_volumes=1", "node n2 driver.raw_exec.host_volumes=1", "make data n2", "job service / db volume=data", "plan", "agents"} {
			w.command(t, command)
		}
		c.lose(w)
		if plan := w.command(t, "plan"); !strings.Contains(plan, c.want) {
			t.Errorf("%s: want %q in\n%s", name, c.want, plan)
		}
	}
}
