package deploy

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

func TestAssess(t *testing.T) {
	running := Container{ContainerName: "c", State: Running}
	with := func(state, health string, code, restarts int) Container {
		return Container{ContainerName: "c", State: state, Health: health, ExitCode: code, Restarts: restarts}
	}
	for _, c := range []struct {
		second     Container // beside one that runs
		deployment string
		want       Progress
	}{
		{running, "", Progress{Started: true, Healthy: true}},
		{running, cluster.DeploymentRunning, Progress{Started: true}},
		{running, cluster.DeploymentFailed, Progress{Started: true, Failure: "the deployment failed: "}},
		{with(Created, "", 0, 0), "", Progress{}},
		{with(Running, Starting, 0, 0), "", Progress{Started: true}},
		{with(Running, Unhealthy, 0, 0), "", Progress{Started: true, Failure: "c is unhealthy"}},
		{with(Exited, "", 0, 0), "", Progress{Started: true, Healthy: true, Exited: true}},
		{with(Exited, "", 3, 0), "", Progress{Started: true, Failure: "c exited with code 3"}},
		{with(Exited, "", exitNotStarted, 0), "", Progress{Failure: "c could not start"}},
		{with(Restarting, "", 1, CrashLoopRestarts-1), "", Progress{Started: true}},
		{with(Restarting, "", 1, CrashLoopRestarts), "", Progress{Started: true, Failure: "c keeps exiting with code 1", CrashLoop: true}},
	} {
		var d *cluster.Deployment
		if c.deployment != "" {
			d = &cluster.Deployment{Status: c.deployment}
		}
		if got := Assess([]Container{running, c.second}, 2, d, nil); got != c.want {
			t.Errorf("%+v: got %+v, want %+v", c.second, got, c.want)
		}
	}
	if got := Assess([]Container{running}, 2, nil, nil); got != (Progress{}) {
		t.Errorf("with a missing replica: %+v", got)
	}
	if got := Assess([]Container{with(Exited, "", 0, 0)}, 1, nil, nil); !got.Meets(project.ConditionCompleted) {
		t.Errorf("after exit code 0: %+v", got)
	}
	if got := Assess([]Container{with(Running, "", 0, 50)}, 1, nil, map[cluster.ID]int{{}: 50}); got.Failure != "" {
		t.Errorf("earlier restarts count: %+v", got)
	}
}

func TestPostStartHookIsReported(t *testing.T) {
	const failure, waiting = "hook post_start[0] failed", "waiting for the post_start hooks to finish"
	started, exited := cluster.TaskEvent{Type: cluster.EventStarted}, cluster.TaskEvent{Type: cluster.EventTerminated}
	notice := cluster.TaskEvent{Type: cluster.EventDriver, Details: &cluster.EventDetails{Message: waiting, Cause: cluster.CauseWaitsForOther}}
	failed := cluster.TaskEvent{Type: cluster.EventSetupFailure, Details: &cluster.EventDetails{Message: failure}}
	for i, c := range []struct {
		events        []cluster.TaskEvent
		failure, wait string
	}{
		{[]cluster.TaskEvent{started, notice}, "", waiting},
		{[]cluster.TaskEvent{started, notice, failed, exited}, failure, ""},
		{[]cluster.TaskEvent{started, failed, exited, started, exited}, "", ""},
		{[]cluster.TaskEvent{started, exited, failed}, "", ""},
	} {
		task := cluster.TaskState{Events: c.events}.View()
		if got, wait := postStartFailure(task), longWait(task, time.Unix(60, 0)); got != c.failure || wait != c.wait || longWait(task, time.Unix(1, 0)) != "" {
			t.Errorf("case %d: the failure is %q and the wait %q, want %q and %q", i, got, wait, c.failure, c.wait)
		}
	}
}
