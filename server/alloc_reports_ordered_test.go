package server

import (
	"strconv"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

func TestOnlyReportsThatAnOrderedGroupWaitsForAdvanceIt(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	node := nodeWithCapacity(nodeID, 1000)
	node.Attributes[cluster.AttributeJobFeatures] = strconv.Itoa(cluster.NewestFeatureLevel())
	l.must(l.Register(t.Context(), node))
	job := newJob("db", 2, 200)
	job.TaskGroups[0].Ordered = true
	l.register(job)
	sn := l.eventually("an allocation", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "db")) == 1 })
	first := activeAllocs(sn, "db")[0]
	running := cluster.AllocUpdate{ClientStatus: cluster.ClientRunning, TaskStates: []cluster.TaskState{{Name: job.TaskGroups[0].Tasks[0].Name, State: cluster.TaskRunning}}}
	healthy := running
	healthy.Health = cluster.HealthHealthy
	stopping := *first
	stopping.DesiredStatus = cluster.DesiredStop
	excess := stopping
	excess.Index = 2
	exited := cluster.AllocUpdate{ClientStatus: cluster.ClientComplete}
	for name, c := range map[string]struct {
		alloc  *cluster.Allocation
		update cluster.AllocUpdate
		want   bool
	}{
		"running": {first, running, false}, "healthy": {first, healthy, true},
		"replaced": {&stopping, exited, false}, "scaling down": {&excess, running, false}, "scaled down": {&excess, exited, true},
	} {
		if got := advancesOrder(sn, c.alloc, c.update); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
