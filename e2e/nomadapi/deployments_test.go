package nomadapi

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// awaitCanary waits until the canary of a version of the job is healthy, and returns its deployment.
func awaitCanary(t *testing.T, client *api.Client, id string, version uint64) *api.Deployment {
	t.Helper()
	query := &api.QueryOptions{WaitTime: 10 * time.Second}
	var last *api.Deployment
	for begin := time.Now(); time.Since(begin) < waitTimeout; {
		d, meta, err := client.Jobs().LatestDeployment(id, query)
		if err != nil {
			t.Fatalf("read newest deployment: %v", err)
		}
		if d != nil && d.JobVersion == version && d.TaskGroups["app"].DesiredCanaries == 1 && d.TaskGroups["app"].HealthyAllocs == 1 {
			return d
		}
		last, query.WaitIndex = d, meta.LastIndex
	}
	t.Fatalf("version %d has no healthy canary: %+v", version, last)
	return nil
}

// TestDeploymentPromotePauseFail promotes one version, then pauses and fails the next.
func TestDeploymentPromotePauseFail(t *testing.T) {
	client := connect(t)
	jobs, deployments := client.Jobs(), client.Deployments()
	id := fmt.Sprintf("steered/%d", os.Getpid())
	register := func(release string) {
		t.Helper()
		job := counterJob(id)
		job.TaskGroups[0].Tasks[0].Env = map[string]string{"RELEASE": release}
		job.TaskGroups[0].Update.Canary, job.TaskGroups[0].Update.AutoRevert = new(1), new(true)
		if _, _, err := jobs.Register(job, nil); err != nil {
			t.Fatalf("register: %v", err)
		}
	}
	register("1")
	t.Cleanup(func() { jobs.Deregister(id, true, nil) })
	awaitDeployment(t, client, id, 0)

	register("2")
	d := awaitCanary(t, client, id, 1)
	allocs, _, err := deployments.Allocations(d.ID, nil)
	if err != nil || len(allocs) != 1 || !allocs[0].DeploymentStatus.Canary {
		t.Errorf("allocations = %+v, %v; want one canary", allocs, err)
	}
	promoted, _, err := deployments.PromoteAll(d.ID, nil)
	if err != nil || promoted.EvalID == "" || promoted.DeploymentModifyIndex == 0 {
		t.Fatalf("promote: %+v, %v; want an evaluation and an index", promoted, err)
	}
	awaitDeployment(t, client, id, 1)

	register("3")
	d = awaitCanary(t, client, id, 2)
	if _, _, err := deployments.Pause(d.ID, true, nil); err != nil {
		t.Errorf("pause: %v", err)
	}
	if now, _, err := deployments.Info(d.ID, nil); err != nil || now.Status != api.DeploymentStatusPaused {
		t.Errorf("paused: %+v, %v; want the status paused", now, err)
	}
	if _, _, err := deployments.Pause(d.ID, false, nil); err != nil {
		t.Errorf("resume: %v", err)
	}
	if _, _, err := deployments.PromoteGroups(d.ID, []string{"none"}, nil); err == nil || !strings.Contains(err.Error(), `group "none" not found`) {
		t.Errorf("promote an unknown group: error = %v, want not found", err)
	}
	if _, _, err := deployments.Unblock(d.ID, nil); err == nil || !strings.Contains(err.Error(), "there is only one region") {
		t.Errorf("unblock: %v, want \"there is only one region\"", err)
	}
	failed, _, err := deployments.Fail(d.ID, nil)
	if err != nil || failed.RevertedJobVersion == nil || *failed.RevertedJobVersion != 1 {
		t.Fatalf("fail: %+v, %v; want a rollback to version 1", failed, err)
	}
	awaitDeployment(t, client, id, 3)
}
