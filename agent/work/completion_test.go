package work

import (
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func TestOnlyOnFailureCompletesTheAllocation(t *testing.T) {
	a := testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		g := &j.TaskGroups[0]
		g.Services = []cluster.Service{{Name: "web"}}
		g.Tasks[0].RestartPolicy.OnlyOnFailure, g.Tasks[1].RestartPolicy.OnlyOnFailure = true, true
	}, "a", "b")
	a.DeploymentID = cluster.ID{5}
	exit := func(r allocRecord, i, code int, want desiredState) allocRecord {
		r, _ = r.withExit(i, driver.Exit{Code: code}, stepInput{desiredState: want, Now: 2}).withDerivedState(2).decideHealth(true, 2)
		return r
	}
	completed := func(r allocRecord) bool {
		reported := *a
		reported.ClientStatus, reported.TaskStates = r.Status, r.allocUpdate().TaskStates
		return reported.RanToCompletion()
	}
	one := exit(newAllocRecord(a, false, "", 1).withStarted(0, 1).withStarted(1, 1), 0, 0, desiredState{})
	if one.Tasks[0].State != cluster.TaskDead || one.Status != cluster.ClientRunning || one.Passing != 1 || one.Health != cluster.HealthUnknown || one.GoodSince == 0 {
		t.Errorf("after one task exited: %+v, want running and passing, health undecided", one)
	}
	if r := exit(one, 1, 0, desiredState{}); !completed(r) || r.Health != cluster.HealthHealthy || r.Passing != 0 {
		t.Errorf("after both exited: %+v, want completed, healthy and not passing", r)
	}
	if r := exit(one, 1, 1, desiredState{}); r.Tasks[1].State != cluster.TaskPending {
		t.Errorf("a task that failed is %v, want pending", r.Tasks[1].State)
	}
	if r := exit(one, 1, 0, desiredState{Stop: true}); r.Status != cluster.ClientComplete || completed(r) {
		t.Errorf("after the node stopped a task: %+v, want status complete but not completed()", r)
	}
}
