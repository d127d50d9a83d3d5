package state

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// storeWithDeployment returns a store with a job that has two allocations in an active deployment.
func storeWithDeployment(t testing.TB) (*testStore, *cluster.Deployment, []cluster.ID) {
	s, ids := storeWithAllocs(t)
	d := cluster.Deployment{ID: id(50), Namespace: "default", JobID: "web", JobCreateIndex: s.Snapshot().Job("default", "web").CreateIndex, Status: cluster.DeploymentRunning,
		TaskGroups: map[string]cluster.DeploymentGroup{"web": {DesiredCanaries: 1, DesiredTotal: 2, ProgressDeadline: time.Minute, RequireProgressBy: time.Unix(100, 0).UTC()}}}
	s.plan("web", cluster.Plan{Deployments: []cluster.Deployment{d}, Updates: []cluster.Update{{ID: ids[0], DeploymentID: d.ID}, {ID: ids[1], DeploymentID: d.ID}}})
	return s, s.Snapshot().Deployment(d.ID), ids
}

func TestDeploymentUpdateRejectsStaleIndex(t *testing.T) {
	s, d, ids := storeWithDeployment(t)
	paused := *d
	paused.Status, paused.StatusDescription = cluster.DeploymentPaused, "why"
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning, Health: cluster.HealthHealthy, HealthTime: 5})
	if r := s.tryApply(&UpdateDeployment{At: s.now, Deployment: paused})[0]; cluster.CodeOf(r.Err) != cluster.CodeConflict {
		t.Fatalf("update after a health change: %+v, want CodeConflict", r)
	}
	paused.ModifyIndex = s.Snapshot().Deployment(d.ID).ModifyIndex
	eval := testEval(300, testJob("web"))
	r := s.mustApply(&UpdateDeployment{At: s.now, Deployment: paused, Eval: eval})[0]
	got := s.Snapshot().Deployment(d.ID)
	if got.Status != cluster.DeploymentPaused || got.TaskGroups["web"].HealthyAllocs != 1 || r.EvalID != eval.ID || s.Snapshot().Eval(eval.ID) == nil {
		t.Errorf("paused: %+v, %+v; want paused, 1 healthy and the evaluation stored", got, r)
	}
	if f := s.Snapshot().format(); f < 9 {
		t.Errorf("format with a paused deployment = %d, want at least 9", f)
	}
	failed := *got
	failed.Status = cluster.DeploymentFailed
	s.mustApply(&UpdateDeployment{At: s.now, Deployment: failed})
	failed.ModifyIndex = s.index
	if r := s.tryApply(&UpdateDeployment{At: s.now, Deployment: failed})[0]; cluster.CodeOf(r.Err) != cluster.CodeConflict {
		t.Errorf("update of a terminal deployment: %+v, want CodeConflict", r)
	}
	if r := s.tryApply(&UpdateDeployment{At: s.now, Deployment: cluster.Deployment{ID: id(51)}})[0]; cluster.CodeOf(r.Err) != cluster.CodeNotFound {
		t.Errorf("update of a missing deployment: %+v, want CodeNotFound", r)
	}
}

// A plan or watcher that used an older state of the deployment does not undo an operator's change.
func TestPauseAndPromotionSurviveStaleUpsert(t *testing.T) {
	s, d, _ := storeWithDeployment(t)
	updated := *d
	later := d.TaskGroups["web"].RequireProgressBy.Add(time.Hour)
	updated.Status, updated.TaskGroups = cluster.DeploymentPaused, map[string]cluster.DeploymentGroup{"web": {DesiredCanaries: 1, Promoted: true, RequireProgressBy: later}}
	s.mustApply(&UpdateDeployment{At: s.now, Deployment: updated})
	s.mustApply(&UpsertDeployments{At: s.now, Deployments: []cluster.Deployment{*d}})
	got := s.Snapshot().Deployment(d.ID)
	if g := got.TaskGroups["web"]; got.Status != cluster.DeploymentPaused || !g.Promoted || !g.RequireProgressBy.Equal(later) || g.PlacedAllocs != 2 {
		t.Errorf("deployment = %+v, want it still paused and promoted", got)
	}
	ended := *d
	ended.Status = cluster.DeploymentFailed
	s.mustApply(&UpsertDeployments{At: s.now, Deployments: []cluster.Deployment{ended}})
	if got := s.Snapshot().Deployment(d.ID); got.Status != cluster.DeploymentFailed {
		t.Errorf("deployment = %+v, want failed", got)
	}
}

func TestOperatorSetsAllocHealth(t *testing.T) {
	s, d, ids := storeWithDeployment(t)
	s.mustApply(&UpdateDeployment{At: s.now, Deployment: *d, Healthy: []cluster.ID{ids[0], id(77)}, Unhealthy: []cluster.ID{ids[1]}})
	sn := s.Snapshot()
	if a, b := sn.Alloc(ids[0]), sn.Alloc(ids[1]); a.Health != cluster.HealthHealthy || a.HealthTime == 0 || b.Health != cluster.HealthUnhealthy {
		t.Errorf("health %d at %d, %d; want healthy with a time, and unhealthy", a.Health, a.HealthTime, b.Health)
	}
	if g := sn.Deployment(d.ID).TaskGroups["web"]; g.HealthyAllocs != 1 || g.UnhealthyAllocs != 1 {
		t.Errorf("counts: %+v, want 1 healthy and 1 unhealthy", g)
	}
}
