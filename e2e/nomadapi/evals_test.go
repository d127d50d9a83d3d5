package nomadapi

import (
	"fmt"
	"testing"

	"github.com/hashicorp/nomad/api"
)

func setBrokerPaused(t *testing.T, client *api.Client, paused bool) {
	t.Helper()
	current, _, err := client.Operator().SchedulerGetConfiguration(nil)
	if err != nil {
		t.Fatal(err)
	}
	current.SchedulerConfig.PauseEvalBroker = paused
	if updated, _, err := client.Operator().SchedulerCASConfiguration(current.SchedulerConfig, nil); err != nil || !updated.Updated {
		t.Fatalf("set PauseEvalBroker to %v: %+v, %v", paused, updated, err)
	}
}

// pendingEvals registers a job three times while the broker is paused, and returns the first
// evaluation and a filter for all three.
func pendingEvals(t *testing.T, client *api.Client, job *api.Job) (first, filter string) {
	t.Helper()
	t.Cleanup(func() { setBrokerPaused(t, client, false) })
	first = submitJob(t, client, job).EvalID
	submitJob(t, client, job)
	submitJob(t, client, job)
	return first, fmt.Sprintf(`JobID == %q and Status == "pending"`, *job.ID)
}

func TestDeleteEvaluations(t *testing.T) {
	client := connect(t)
	evals, job := client.Evaluations(), quietJob(t, "batch")
	_, _, err := evals.DeleteOpts(&api.EvalDeleteRequest{Filter: `JobID == "none"`}, nil)
	wantStatus(t, err, 400, "eval broker is enabled")
	setBrokerPaused(t, client, true)
	first, filter := pendingEvals(t, client, job)
	if _, err := evals.Delete([]string{first}, nil); err != nil {
		t.Fatal(err)
	}
	_, err = evals.Delete([]string{first}, nil)
	wantStatus(t, err, 404, "eval not found")
	if deleted, _, err := evals.DeleteOpts(&api.EvalDeleteRequest{Filter: filter}, nil); err != nil || deleted.Count != 2 {
		t.Errorf("by filter: %+v, %v; want 2 deleted", deleted, err)
	}
	kept := submitJob(t, client, job).EvalID
	setBrokerPaused(t, client, false)
	if alloc := waitRunning(t, client, *job.ID); alloc.EvalID != kept {
		t.Errorf("evaluation %s placed the allocation, want %s", alloc.EvalID, kept)
	}
}

func TestCLIDeletesEvaluations(t *testing.T) {
	client := connect(t)
	wantText(t, nomadFails(t, "eval", "delete", "-yes", "-filter", `JobID == "none"`), "not paused")
	nomad(t, "operator", "scheduler", "set-config", "-pause-eval-broker=true")
	job := quietJob(t, "batch")
	first, filter := pendingEvals(t, client, job)
	wantText(t, nomad(t, "eval", "delete", first), "Successfully deleted 1 evaluation")
	wantText(t, nomad(t, "eval", "delete", "-yes", "-filter", filter), "Successfully deleted 2 evaluations")
	nomad(t, "operator", "scheduler", "set-config", "-pause-eval-broker=false")
	nomad(t, "job", "eval", "-detach", *job.ID)
	waitRunning(t, client, *job.ID)
}
