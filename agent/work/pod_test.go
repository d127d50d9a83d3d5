package work

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func TestTaskOfAPodThatCannotStartIsRestartedInPlace(t *testing.T) {
	for pod, want := range map[bool]cluster.ClientStatus{true: cluster.ClientRunning, false: cluster.ClientFailed} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			w.scripts["bad"] = func(int) taskScript { return taskScript{startErr: driver.ErrInvalid} }
			n := w.start(0)
			defer n.stop()
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
				j.TaskGroups[0].Pod = pod
				j.TaskGroups[0].Tasks[0].RestartPolicy = cluster.RestartPolicy{Attempts: 9, Delay: time.Second, Interval: time.Hour, Mode: cluster.RestartModeDelay}
			}, "bad", "good"), nil)
			sleep(time.Minute)
			if got := w.alloc(a.ID); got.ClientStatus != want || (taskState(t, got, "bad").Restarts > 0) != pod {
				t.Errorf("pod %t: the allocation is %v, and the task has the events %s", pod, got.ClientStatus, eventTypes(taskState(t, got, "bad")))
			}
		})
	}
}

func TestFailedTaskOfAPodLetsTheOthersFinish(t *testing.T) {
	for _, c := range []struct {
		pod                 bool
		kind, failing, want string
	}{
		{true, cluster.JobTypeBatch, "work", "Started, Terminated"},
		{true, cluster.JobTypeBatch, "setup", "Received"},
		{true, cluster.JobTypeService, "work", "Sibling Task Failed, Killing, Terminated, Killed"},
		{false, cluster.JobTypeBatch, "work", "Sibling Task Failed, Killing, Terminated, Killed"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			w.scripts[c.failing] = func(int) taskScript { return taskScript{runFor: time.Second, exit: driver.Exit{Code: 1}} }
			w.scripts["upload"] = func(int) taskScript { return taskScript{runFor: 10 * time.Second} }
			n := w.start(0)
			defer n.stop()
			a := w.putAlloc(testAlloc(1, c.kind, func(j *cluster.Job) {
				withLifecycleHooks(j)
				j.TaskGroups[0].Pod = c.pod
				j.TaskGroups[0].Tasks[0].RestartPolicy = cluster.RestartPolicy{Interval: time.Hour, Mode: cluster.RestartModeFail}
			}, c.failing, "upload", "proxy"), nil)
			sleep(time.Minute)
			got := w.alloc(a.ID)
			if events := eventTypes(taskState(t, got, "upload")); !strings.HasSuffix(events, c.want) || got.ClientStatus != cluster.ClientFailed {
				t.Errorf("%+v: the allocation is %v, and the other task has the events %s", c, got.ClientStatus, events)
			}
		})
	}
}
