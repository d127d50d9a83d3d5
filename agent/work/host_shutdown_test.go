package work

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func TestInterruptedServiceStartsAgain(t *testing.T) {
	for name, c := range map[string]struct {
		jobType string
		hook    string
		stop    bool
		want    bool
	}{
		"service":  {jobType: cluster.JobTypeService, want: true},
		"system":   {jobType: cluster.JobTypeSystem, want: true},
		"batch":    {jobType: cluster.JobTypeBatch},
		"one-shot": {jobType: cluster.JobTypeService, hook: cluster.HookPrestart},
		"stopped":  {jobType: cluster.JobTypeService, stop: true},
	} {
		a := testAlloc(1, c.jobType, func(j *cluster.Job) {
			task := &j.TaskGroups[0].Tasks[0]
			task.RestartPolicy.Attempts, task.RestartPolicy.OnlyOnFailure = 0, true
			if c.hook != "" {
				task.Lifecycle = &cluster.Lifecycle{Hook: c.hook}
			}
		}, "a", "b")
		running := newAllocRecord(a, false, "", 1).withNewAttempt(0, 1).withStarted(0, 1)
		for _, code := range []int{0, 143} {
			got := running.withExit(0, driver.Exit{Code: code, Interrupted: true}, stepInput{desiredState: desiredState{Stop: c.stop}, Now: 2}).Tasks[0]
			if (got.State == cluster.TaskPending) != c.want || got.Restarts != 0 {
				t.Errorf("%s, exit code %d: %v with %d restarts; want pending = %v and no restarts", name, code, got.State, got.Restarts, c.want)
			}
		}
	}
}

type stopPolicyLog chan string

func (l stopPolicyLog) SetStopPolicy(_ context.Context, _, signal string, gracePeriod time.Duration) error {
	l <- fmt.Sprint(signal, " ", gracePeriod)
	return nil
}

func TestStopPolicyFollowsRunningTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, policies := newTestEnv(t), make(stopPolicyLog, 10)
		want := func(policy string) {
			t.Helper()
			sleep(2 * time.Second)
			if len(policies) != 1 {
				t.Errorf("got %d policies, want only %s", len(policies), policy)
			} else if got := <-policies; got != policy {
				t.Errorf("got %s, want %s", got, policy)
			}
		}
		submit := func(signal string, timeout time.Duration) {
			a := testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
				j.TaskGroups[0].Tasks[0].KillSignal, j.TaskGroups[0].Tasks[0].KillTimeout = signal, timeout
			}, "db")
			w.putAlloc(a, func(stored *cluster.Allocation) { stored.Job = a.Job })
		}
		n := w.start(0, func(c *Config) { c.StopPolicies = policies })
		submit("SIGINT", time.Second)
		want("SIGINT 1s")
		submit("SIGQUIT", time.Minute)
		want("SIGQUIT 30s")
		n.stop()
		defer w.start(0, func(c *Config) { c.StopPolicies, c.MaxKillTimeout = policies, time.Hour }).stop()
		want("SIGQUIT 1m0s")
	})
}
