package deploy

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// RestartAllocation ends a task's backoff. The task crashes again unless its command is "fixed".
func (c *fakeClient) RestartAllocation(ctx context.Context, id cluster.ID, r cluster.AllocRestartRequest, _ api.Query) error {
	return c.write(ctx, "restart "+r.TaskName, func() error {
		a := c.findAllocLocked(id)
		c.starts[a.JobID]++
		c.after(time.Second, func() {
			if a.job.Meta["fate"] == "loop" {
				a.backOff(a.TaskStates[r.TaskName].Restarts+5, 16*time.Second)
			} else {
				a.setStatus(cluster.ClientRunning, cluster.TaskRunning)
			}
		})
		return nil
	})
}

func (c *fakeClient) FailDeployment(ctx context.Context, id cluster.ID, _ api.Query) (*api.DeploymentUpdateResponse, error) {
	return new(api.DeploymentUpdateResponse), c.write(ctx, "fail deployment", func() error {
		for _, j := range c.jobs {
			if len(j.deployments) > 0 && j.deployments[0].ID == id {
				j.deployments[0].Status = cluster.DeploymentFailed
			}
		}
		return nil
	})
}

func (a *fakeAlloc) backOff(restarts uint32, delay time.Duration) {
	a.TaskStates = map[string]cluster.TaskStateView{a.TaskGroup: {State: cluster.TaskPending, Restarts: restarts, Events: []cluster.TaskEventView{
		{Type: cluster.EventTerminated.String(), Facts: &cluster.EventDetails{ExitCode: 1}},
		{Type: cluster.EventRestarting.String(), Time: time.Now().UnixNano(), Facts: &cluster.EventDetails{StartDelay: delay}}}}}
}

func (f *fixture) maxDelay() time.Duration {
	return f.jobs["shop-db"].versions[0].TaskGroups[0].Tasks[0].RestartPolicy.MaxDelay
}

func TestBackoffComesWithNewContainersInAnUpgradedCluster(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		for _, step := range []struct {
			name      string
			nodeLevel int
			command   string
			writes    bool
			want      time.Duration
		}{
			{"with a node of 0.4.0", 2, "one", true, 0},
			{"unchanged after the upgrade", 3, "one", false, 0},
			{"changed", 3, "two", true, time.Minute},
			{"unchanged", 3, "two", false, time.Minute},
			{"after a node of 0.4.0 has joined", 2, "three", true, 0},
		} {
			f.nodeLevel = step.nodeLevel
			plan, _ := f.planWith("restart: always, command: " + step.command)
			f.must(f.newRun().up())
			if plan.Writes() != step.writes || f.maxDelay() != step.want {
				t.Errorf("%s: the plan writes: %t, and max_delay is %s; want %t and %s", step.name, plan.Writes(), f.maxDelay(), step.writes, step.want)
			}
		}
	})
}

func TestDownRemovesBackoffFromTheRecord(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		if plan, _ := f.planWith("restart: always"); !slices.Equal(plan.Record.Level3, []string{"shop-db"}) {
			t.Fatalf("the record lists %q, want shop-db", plan.Record.Level3)
		}
		f.must(f.newRun().up())
		f.must(f.newRun().down(DownRequest{}))
		if plan, _ := f.planWith(""); len(plan.Record.Level3) > 0 {
			t.Errorf("after down, the record lists %q", plan.Record.Level3)
		}
	})
}

// Without the restart, up would wait for the end of the delay, which the fake never reaches.
func TestUpEndsAnEarlierBackoffOnce(t *testing.T) {
	for fate, want := range map[string]string{"recover": "", "loop": "keeps exiting with code 1"} {
		simulate(t, func(t *testing.T, f *fixture) {
			f.planWith("restart: always")
			f.must(f.newRun().up())
			f.commit(func() {
				a := f.jobs["shop-db"].allocs[0]
				job := *a.job
				job.Meta, a.job = map[string]string{"fate": fate}, &job
				a.backOff(100, time.Minute)
			})
			err := f.newRun().up()
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) || f.starts["shop-db"] != 2 {
				t.Errorf("%s: error %v after %d starts, want %q after 2", fate, err, f.starts["shop-db"], want)
			}
		})
	}
}

func TestCrashLoopFailsTheDeploymentOnlyIfThatRollsItBack(t *testing.T) {
	for _, c := range []struct {
		action string
		images []string
		want   string
	}{
		{"rollback", []string{"app", "loop"}, cluster.DeploymentFailed},
		{"rollback", []string{"loop"}, cluster.DeploymentRunning},
		{"pause", []string{"app", "loop"}, cluster.DeploymentRunning},
	} {
		simulate(t, func(t *testing.T, f *fixture) {
			f.registry["loop"] = newDigest
			var err error
			for _, image := range c.images {
				f.write("compose.yaml", "services:\n  web: {image: "+image+", restart: always, deploy: {update_config: {failure_action: "+c.action+"}}}\n")
				err = f.newRun().up()
			}
			if got := f.jobs["shop-web"].deployments[0].Status; got != c.want || err == nil || !strings.Contains(err.Error(), "keeps exiting") {
				t.Errorf("%+v: the deployment is %s, and the error is %v", c, got, err)
			}
		})
	}
}

func TestOnlyALongBackoffHasAnEnd(t *testing.T) {
	const s = time.Second
	for _, c := range []struct {
		first, limit, delay time.Duration
		want                bool
	}{
		{s, 60 * s, 10 * s, false}, {s, 60 * s, 16 * s, true},
		{5 * s, 300 * s, 12 * s, false}, {5 * s, 300 * s, 20 * s, true},
		{30 * s, 60 * s, 37 * s, false}, {30 * s, 60 * s, 60 * s, true},
		{15 * s, 0, time.Hour, false}, // a job file without max_delay
	} {
		a := new(fakeAlloc)
		a.backOff(5, c.delay)
		if end := backoffEnd(cluster.RestartPolicy{Delay: c.first, MaxDelay: c.limit}, a.TaskStates[""]); end.IsZero() == c.want {
			t.Errorf("%+v: the backoff ends at %v", c, end)
		}
	}
}
