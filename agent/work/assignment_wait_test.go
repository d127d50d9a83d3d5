package work

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestRebootedNodeConfirmsBatchAssignment(t *testing.T) {
	unchanged := func(*testEnv, *cluster.Allocation) {}
	replaced := func(w *testEnv, a *cluster.Allocation) {
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus, a.ClientStatus = cluster.DesiredStop, cluster.ClientLost })
	}
	for name, c := range map[string]struct {
		jobType   string
		meanwhile func(*testEnv, *cluster.Allocation)
		outage    time.Duration
		starts    int
	}{
		"still wanted":            {cluster.JobTypeBatch, unchanged, 5 * time.Second, 2},
		"no servers":              {cluster.JobTypeBatch, unchanged, time.Hour, 2},
		"replaced":                {cluster.JobTypeBatch, replaced, 5 * time.Second, 1},
		"forgotten":               {cluster.JobTypeBatch, func(w *testEnv, a *cluster.Allocation) { w.forget(a.ID) }, 5 * time.Second, 1},
		"a service does not wait": {cluster.JobTypeService, replaced, 5 * time.Second, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTestEnv(t)
				w.scripts["main"] = func(int) taskScript { return taskScript{} }
				n := w.start(0)
				a := w.putAlloc(testAlloc(1, c.jobType, nil, "main"), nil)
				sleep(3 * time.Second)
				n.stop()
				w.reboot("boot-2")
				c.meanwhile(w, a)
				w.setDown(true)
				defer time.AfterFunc(c.outage, func() { w.setDown(false) }).Stop()
				n = w.start(0)
				defer n.stop()
				if sleep(time.Minute); len(w.started()) != c.starts {
					t.Errorf("started %v, want %d starts", w.started(), c.starts)
				}
				if got := n.node.runner(a.ID); got != nil && got.record().Status == cluster.ClientFailed {
					t.Error("the allocation has failed")
				}
			})
		})
	}
}
