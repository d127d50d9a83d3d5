package work

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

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
