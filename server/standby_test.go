package server

import (
	"context"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// A new version is placed alongside the old allocation, which is stopped only when the new one is
// ready.
func TestFailedStandbyDoesNotReplaceOldAlloc(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	node := nodeWithCapacity(nodeID, 100) // capacity for one allocation, which the two share
	node.Attributes[cluster.AttributeStandby] = "1"
	l.must(l.Register(context.Background(), node))
	stop := l.startClients(nodeID)
	l.register(newJob("web", 1, 100))
	ended := func(version uint64, status string) func(*state.Snapshot) bool {
		return func(sn *state.Snapshot) bool {
			d := sn.LatestDeployment("default", "web")
			return d != nil && d.JobVersion == version && d.Status == status
		}
	}
	l.eventually("the first version", ended(0, cluster.DeploymentSuccessful))
	stop()
	old := activeAllocs(l.Snapshot(), "web")[0]

	// placed registers a version with the command and returns its allocation.
	placed := func(version uint64, command string) *cluster.Allocation {
		t.Helper()
		job := newJob("web", 1, 100)
		job.TaskGroups[0].Tasks[0].Config = map[string]any{"command": command}
		l.register(job)
		var next *cluster.Allocation
		l.eventually("a standby allocation", func(sn *state.Snapshot) bool {
			for _, a := range activeAllocs(sn, "web") {
				if a.Job.Version == version {
					next = a
				}
			}
			return next != nil
		})
		if now := l.Snapshot().Alloc(old.ID); now.Terminal() || !next.IsPrestaged(now) {
			t.Fatalf("old allocation's desired status = %s, new one prestaged = %v; want run, true", now.DesiredStatus, next.IsPrestaged(now))
		}
		return next
	}
	next := placed(1, "/bin/missing")
	l.must(l.Report(t.Context(), nodeID, []cluster.AllocUpdate{{ID: next.ID, ClientStatus: cluster.ClientFailed, Health: cluster.HealthUnhealthy, HealthTime: time.Now().UnixNano()}}))
	l.eventually("the second version to fail", ended(1, cluster.DeploymentFailed))

	next = placed(2, "/bin/false")
	l.must(l.Report(t.Context(), nodeID, []cluster.AllocUpdate{{ID: next.ID, ClientStatus: cluster.ClientPending,
		TaskStates: []cluster.TaskState{{Name: "main", Events: []cluster.TaskEvent{{Type: cluster.EventReady}}}}}}))
	sn := l.eventually("the third version to leave standby", func(sn *state.Snapshot) bool { return sn.Alloc(old.ID).ServerTerminal() })
	if next = sn.Alloc(next.ID); next.Terminal() || next.IsPrestaged(sn.Alloc(old.ID)) {
		t.Errorf("desired status = %s, prestaged = %v; want run, false", next.DesiredStatus, next.IsPrestaged(sn.Alloc(old.ID)))
	}
	l.startClients(nodeID)
	l.eventually("the third version", ended(2, cluster.DeploymentSuccessful))
}
