package work

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// hangDisk blocks journal writes and makes tasks unkillable, until resume is called.
func (ta *testAgent) hangDisk() (resume func()) {
	hung := make(chan struct{})
	ta.diskHung.Store(&hung)
	ta.fail("destroy", 1000)
	return func() {
		close(hung)
		ta.fail("destroy", 0)
		ta.node.setDiskFailures(nil, nil)
	}
}

func TestAllocationsOnAHungDisk(t *testing.T) {
	type event func(*testEnv, *cluster.Allocation)
	exit := func(w *testEnv, a *cluster.Allocation) { w.exitProcess(taskID(a.ID, "web", 1), driver.Exit{Code: 1}) }
	stop := func(w *testEnv, a *cluster.Allocation) {
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
	}
	abandon := func(w *testEnv, a *cluster.Allocation) {
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus, a.ClientStatus = cluster.DesiredStop, cluster.ClientLost })
	}
	failCheck := func(w *testEnv, _ *cluster.Allocation) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.checkResult = func(cluster.Check) string { return cluster.CheckFailure }
	}
	stopWithoutDriver := func(w *testEnv, a *cluster.Allocation) { w.fail("signal", 1000); stop(w, a) }
	stateful := func(g *cluster.TaskGroup) { g.Volumes = map[string]*cluster.VolumeRequest{"data": {Source: "data"}} }
	unique := func(g *cluster.TaskGroup) { g.Disconnect = &cluster.DisconnectStrategy{} }
	for name, c := range map[string]struct {
		group  func(*cluster.TaskGroup)
		event  event
		after  time.Duration
		want   cluster.ClientStatus
		killed bool
	}{
		"healthy work stays":        {nil, func(*testEnv, *cluster.Allocation) {}, time.Minute, cluster.ClientRunning, false},
		"exited work moves":         {nil, exit, time.Second, cluster.ClientFailed, true},
		"unhealthy work moves":      {nil, failCheck, time.Minute, cluster.ClientFailed, true},
		"stateful work waits":       {stateful, exit, time.Minute, cluster.ClientRunning, false},
		"stop is graceful at first": {stateful, stop, time.Second, cluster.ClientRunning, false},
		"stop finishes":             {stateful, stop, 15 * time.Second, cluster.ClientComplete, true},
		"stop needs no driver":      {nil, stopWithoutDriver, time.Minute, cluster.ClientComplete, false},
		"unique work must be dead":  {unique, stopWithoutDriver, time.Minute, cluster.ClientRunning, false},
		"abandoned work is killed":  {stateful, abandon, time.Second, cluster.ClientComplete, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTestEnv(t)
				w.scripts["side"] = func(int) taskScript { return taskScript{ignoresSignals: true} }
				n := w.start(0)
				defer n.stop()
				a := w.putAlloc(allocWithCheck(cluster.Check{}, c.group), nil)
				sleep(20 * time.Second)
				resume := n.hangDisk()
				n.node.setDiskFailures(&cluster.DiskFailure{Kind: cluster.DiskHung, Path: w.dir}, nil)
				c.event(w, a)
				sleep(c.after)
				if got := w.alloc(a.ID).ClientStatus; got != c.want {
					t.Errorf("status = %s, want %s", got, c.want)
				}
				if got, want := w.alloc(a.ID).FailedByDisk(), c.want == cluster.ClientFailed; got != want {
					t.Errorf("FailedByDisk = %t, want %t", got, want)
				}
				if got := slices.Contains(w.sentSignals(), taskID(a.ID, "side", 1)+" SIGKILL"); got != c.killed {
					t.Errorf("killed = %t, want %t", got, c.killed)
				}
				resume()
				sleep(time.Minute)
				if left := w.known(); c.want.Terminal() && len(left) > 0 {
					t.Errorf("tasks after the recovery = %v, want none", left)
				}
			})
		})
	}
}

func TestTaskWaitsForASlowJournalWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		resume := n.hangDisk()
		w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		if sleep(10 * time.Second); len(w.started()) != 0 {
			t.Errorf("started before the write: %v, want nothing", w.started())
		}
		resume()
		if sleep(time.Second); len(w.started()) != 1 {
			t.Errorf("started after the write: %v, want one task", w.started())
		}
	})
}

func TestBlockedTaskWithoutChecksMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Second)
		n.node.setDiskFailures(&cluster.DiskFailure{Kind: cluster.DiskHung, Path: w.dir}, nil)
		n.node.markBlocked([]string{"0::/cluster/" + a.ID.String() + "_web_1"})
		if sleep(unhealthyGrace + time.Second); !w.alloc(a.ID).FailedByDisk() {
			t.Errorf("status = %s, want a failure by the disk", w.alloc(a.ID).ClientStatus)
		}
	})
}
