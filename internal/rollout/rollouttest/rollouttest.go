// Package rollouttest has scenarios that a real cluster and its fakes must play alike, so that tests
// on a fake do not rely on a scheduler that does not exist.
package rollouttest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// Client is the part of [api.Client] that the scenarios use.
type Client interface {
	rollout.Client
	Job(ctx context.Context, id string, q api.Query) (*cluster.Job, api.Meta, error)
	RegisterJob(ctx context.Context, job *cluster.Job, o api.RegisterOptions) (*api.JobRegisterResponse, error)
	DeregisterJob(ctx context.Context, id string, purge bool, q api.Query) (*api.JobDeregisterResponse, error)
}

// steps are the scenarios. Each step submits a job whose two replicas run a shell command, or stops
// the job if there is no command.
var steps = []struct{ job, kind, command, want string }{
	{"web", "service", "exec sleep 600", "version 0, deployment successful, 2 live, 2 ready, 0 complete, 0 failed"},
	{"web", "service", "exec sleep 601", "version 1, deployment successful, 2 live, 2 ready, 0 complete, 0 failed"},
	{"web", "service", "", "version 2, deployment none, 0 live, 0 ready, 0 complete, 0 failed"},
	{"web", "service", "exec sleep 601", "version 3, deployment successful, 2 live, 2 ready, 0 complete, 0 failed"},
	{"once", "batch", "true", "version 0, deployment none, 0 live, 0 ready, 2 complete, 0 failed"},
	{"broken", "service", "false", "version 0, deployment failed, 0 live, 0 ready, 0 complete, 2 failed"},
}

// A fake does not run the command. The job whose command fails has the meta value fate = "crash".
const jobFormat = `{"ID": %q, "Type": %q, "Meta": {"fate": %q}, %s
	"TaskGroups": [{"Name": "g", "Count": 2,
		"RestartPolicy": {"Attempts": 0, "Mode": "fail"}, "ReschedulePolicy": {"Attempts": 0, "Unlimited": false},
		"Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sh", "args": ["-c", %q]}}]}]}`

// Play fails the test unless each step leads to its result. advance lets the cluster make progress.
func Play(t *testing.T, client Client, advance func()) {
	ctx, q := t.Context(), api.Query{Namespace: cluster.DefaultNamespace}
	for i, step := range steps {
		fate := map[string]string{"false": "crash"}[step.command]
		update := map[string]string{"service": `"Update": {"MaxParallel": 2, "MinHealthyTime": 1000000000},`}[step.kind]
		job, err := cluster.DecodeJob(fmt.Appendf(nil, jobFormat, step.job, step.kind, fate, update, step.command))
		if err == nil && step.command == "" {
			_, err = client.DeregisterJob(ctx, step.job, false, q)
		} else if err == nil {
			_, err = client.RegisterJob(ctx, job, api.RegisterOptions{})
		}
		got, deadline := "", time.Now().Add(90*time.Second)
		for err == nil && got != step.want && time.Now().Before(deadline) {
			advance()
			got, err = describe(ctx, client, step.job, q)
		}
		if got != step.want {
			t.Fatalf("step %d: job %s has %q (error: %v), want %q", i+1, step.job, got, err, step.want)
		}
	}
}

func describe(ctx context.Context, client Client, id string, q api.Query) (string, error) {
	job, _, err := client.Job(ctx, id, q)
	if err != nil {
		return "", err
	}
	s, err := rollout.Read(ctx, client, job)
	if err != nil || s.HasEval(cluster.EvalPending) {
		return "a pending evaluation", err
	}
	deployment, live, tally := "none", 0, rollout.Count(job, &job.TaskGroups[0], s.Allocs)
	if s.Deployment != nil {
		deployment = s.Deployment.Status
	}
	for _, a := range s.Allocs {
		if rollout.IsLive(a) {
			live++
		}
	}
	return fmt.Sprintf("version %d, deployment %s, %d live, %d ready, %d complete, %d failed",
		job.Version, deployment, live, tally.Ready, tally.Complete, tally.Failed), nil
}
