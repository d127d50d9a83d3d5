package planner

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/state"
)

// The job has no allocation on the node any more, and its replacement waits for the maintenance to end.
func TestJobThatWaitsForMaintenanceIsEvaluatedWithTheNode(t *testing.T) {
	l := newTestState(t)
	l.readyNode()
	l.register(newJob("db", 1, 1))
	l.register(newJob("elsewhere", 1, 1))
	swaps, _ := maintenance.Swap(l.Snapshot(), &api.MaintenanceStatus{Nodes: []api.Maintenance{{NodeID: nodeID, Services: []api.MaintainedService{
		{ServiceDowntime: api.ServiceDowntime{Namespace: cluster.DefaultNamespace, JobID: "db"}},
		{ServiceDowntime: api.ServiceDowntime{Namespace: cluster.DefaultNamespace, JobID: "purged"}}}}}})
	l.apply(&state.SwapMeta{Swaps: swaps})
	if evals := EvalsForNode(l.Snapshot(), l.Snapshot().Node(nodeID), time.Now()); len(evals) != 1 || evals[0].JobID != "db" {
		t.Errorf("got %+v, want one evaluation, of db", evals)
	}
}
