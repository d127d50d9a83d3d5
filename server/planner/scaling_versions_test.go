package planner

import (
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// Neither more scalings than the state keeps events for, nor garbage collection at count 0, make
// the cluster forget which version was failed and which one served.
func TestScalingNeverPlacesFailedVersion(t *testing.T) {
	l := newTestState(t)
	l.readyNode()
	p, _ := l.planner()
	settle := func() (commands []any) {
		for eval := range l.Snapshot().PendingEvals() {
			if err := p.planOne(t.Context(), eval.ID, new(blockedEvals)); err != nil {
				t.Fatal(err)
			}
		}
		for a := range l.Snapshot().AllocsByNode(nodeID) {
			update := cluster.AllocUpdate{ID: a.ID, ClientStatus: cluster.ClientComplete}
			if !a.ServerTerminal() {
				update.ClientStatus, update.Health, update.HealthTime = cluster.ClientRunning, cluster.HealthHealthy, 1
				commands = append(commands, a.Group().Tasks[0].Config["command"])
			}
			l.apply(&state.ReportAllocs{At: 1, Updates: []cluster.AllocUpdate{update}})
		}
		return commands
	}
	l.register(newJob("web", 2, 100))
	settle()
	bad := newJob("web", 2, 100)
	bad.TaskGroups[0].Tasks[0].Config, bad.TaskGroups[0].Update.Canary = map[string]any{"command": "/bin/false"}, 1
	l.register(bad)
	settle()
	failed, err := scheduler.Fail(l.Snapshot().LatestDeployment("default", "web"))
	if err != nil {
		t.Fatal(err)
	}
	l.apply(&state.UpdateDeployment{At: 1, Deployment: *failed})

	for i := range 2 * cluster.KeptScalingEvents {
		job, count := l.Snapshot().Job("default", "web"), i%4
		eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobScaling, time.Now())
		l.apply(&state.ScaleJob{At: 1, Namespace: "default", ID: "web", Group: "app", JobModifyIndex: job.JobModifyIndex,
			Event: cluster.ScalingEvent{Count: new(int64(count))}, Eval: &eval})
		if err := p.collect(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		if got := settle(); !slices.Equal(got, slices.Repeat([]any{"/bin/true"}, count)) {
			t.Fatalf("scaling %d to count %d runs %v, want only /bin/true", i, count, got)
		}
	}
}
