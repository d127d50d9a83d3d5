package web

import (
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// newCanaryDeployment creates an auto-reverting deployment of the job web with one running canary.
func newCanaryDeployment(t *testing.T) (*testAPI, *cluster.Allocation) {
	w := newTestAPI(t)
	w.registerVersions("web", 1)
	w.apply(&state.MarkVersion{At: 1, Version: state.JobVersion{Namespace: "default", ID: "web", CreateIndex: w.Snapshot().Job("default", "web").CreateIndex}, Stable: new(true)})
	a := w.populate("web")[0]
	d := *w.Snapshot().Deployment(a.DeploymentID)
	d.TaskGroups = map[string]cluster.DeploymentGroup{"app": {DesiredTotal: 2, DesiredCanaries: 1, AutoRevert: true}}
	w.apply(&state.UpsertDeployments{At: 1, Deployments: []cluster.Deployment{d}})
	return w, a
}

func TestDeploymentUpdates(t *testing.T) {
	w, a := newCanaryDeployment(t)
	id, q := a.DeploymentID, api.Query{}
	read := func() *cluster.Deployment { return w.Snapshot().Deployment(id) }
	response, err := w.client.PauseDeployment(t.Context(), id, true, q)
	if err != nil || read().Status != cluster.DeploymentPaused || !response.EvalID.IsZero() || response.DeploymentModifyIndex != read().ModifyIndex {
		t.Fatalf("pause: %+v, %v; want paused without an evaluation", response, err)
	}
	response, err = w.client.PauseDeployment(t.Context(), id, false, q)
	if err != nil || read().Status != cluster.DeploymentRunning || w.Snapshot().Eval(response.EvalID).DeploymentID != id {
		t.Fatalf("resume: %+v, %v; want running with an evaluation", response, err)
	}
	path := "/v1/deployment/promote/" + id.String()
	w.expectError("PUT", path, `{"All": true}`, 400, `Task group "app" has 0/1 healthy allocations`)
	w.expectError("PUT", path, `{}`, 400, "set All or Groups")
	w.expectError("PUT", path, `{"All": true, "Groups": ["app"]}`, 400, "mutually exclusive")
	w.expectError("PUT", path, `{"All": true, "DeploymentID": "other"}`, 400, "Deployment ID does not match")
	w.expectError("PUT", "/v1/deployment/promote/"+otherID.String(), `{"All": true}`, 404, "deployment not found")
	w.expectError("PUT", "/v1/deployment/unblock/"+id.String(), `{}`, 400, "there is only one region")
	w.expectError("PUT", "/v1/deployment/allocation-health/"+id.String(), `{}`, 400, "must specify at least one healthy/unhealthy allocation ID")
	if _, err = w.client.SetDeploymentHealth(t.Context(), id, []cluster.ID{a.ID}, nil, q); err != nil || w.Snapshot().Alloc(a.ID).Health != cluster.HealthHealthy {
		t.Fatalf("health: %v, want a healthy allocation", err)
	}
	response, err = w.client.FailDeployment(t.Context(), id, q)
	if err != nil || read().Status != cluster.DeploymentFailed || response.RevertedJobVersion == nil || *response.RevertedJobVersion != 0 ||
		read().StatusDescription != "Deployment marked as failed - rolling back to job version 0" || response.EvalID.IsZero() {
		t.Errorf("fail: %+v, %v: %+v; want a rollback to version 0", response, err, read())
	}
	w.expectError("PUT", "/v1/deployment/fail/"+id.String(), "", 400, "can't fail terminal deployment")
}

func TestDeploymentUpdateRetriesOnConflict(t *testing.T) {
	w, a := newCanaryDeployment(t)
	w.beforeApply = func(c state.Command) {
		if _, ok := c.(*state.UpdateDeployment); ok {
			w.beforeApply = nil
			w.apply(&state.ReportAllocs{At: 3, Updates: []cluster.AllocUpdate{{ID: a.ID, ClientStatus: cluster.ClientRunning, Health: cluster.HealthHealthy, HealthTime: 2}}})
		}
	}
	if _, err := w.client.PauseDeployment(t.Context(), a.DeploymentID, true, api.Query{}); err != nil {
		t.Fatal(err)
	}
	if d := w.Snapshot().Deployment(a.DeploymentID); d.Status != cluster.DeploymentPaused || d.TaskGroups["app"].HealthyAllocs != 1 {
		t.Errorf("got %+v, want paused with 1 healthy allocation", d)
	}
}
