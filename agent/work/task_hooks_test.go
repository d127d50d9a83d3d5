package work

import (
	"errors"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func TestTaskIsPendingUntilItsPostStartHooksSucceed(t *testing.T) {
	a := testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		task := &j.TaskGroups[0].Tasks[0]
		task.PostStart, task.RestartPolicy.Attempts, task.RestartPolicy.Mode = []cluster.TaskHook{{Command: "warm"}}, 0, "fail"
	}, "web")
	started := newAllocRecord(a, false, "", 1).withNewAttempt(0, 1).withStarted(0, 1)
	next := func(r allocRecord, w desiredState, inHook bool) stepAction {
		return nextStep(w, allocState{allocRecord: r, Now: 5, Ops: []pendingOp{{Watching: true, InHook: inHook}}}).Action
	}
	if started.Tasks[0].State != cluster.TaskPending || started.meetsHealthCriteria() || started.lifecycle().mainStarted {
		t.Errorf("before its hooks, the task counts as started: %+v", started.Tasks[0])
	}
	if first, then := next(started, desiredState{}, false), next(started, desiredState{}, true); first != actPostStart || then != actWait {
		t.Errorf("the steps are %d and %d, want the hooks to run once", first, then)
	}
	if got := next(started, desiredState{Stop: true}, true); got != actBeginStop {
		t.Errorf("a stop during a hook has the step %d, want it to begin", got)
	}
	if up := started.withPostStartResult(0, nil, 2); up.Tasks[0].State != cluster.TaskRunning || !up.meetsHealthCriteria() || next(up, desiredState{}, false) != actWait {
		t.Errorf("after its hooks, the task is %+v, want it running", up.Tasks[0])
	}
	failed := started.withPostStartResult(0, errors.New("exit status 1"), 2)
	if got := next(failed, desiredState{}, true); got != actSignal {
		t.Errorf("after a failed hook, the step is %d, want the kill signal", got)
	}
	if !failed.withExit(0, driver.Exit{}, stepInput{Now: 3}).hasFailed() {
		t.Error("a task that exits with 0 after a failed hook has not failed")
	}
	if exited := started.withExit(0, driver.Exit{}, stepInput{Now: 3}); exited.withPostStartResult(0, nil, 4).Tasks[0].State == cluster.TaskRunning {
		t.Error("a late result has marked an exited task as running")
	}
}
