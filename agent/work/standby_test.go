package work

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// replacementAlloc returns an allocation of the job's next version that replaces old.
func replacementAlloc(number byte, old *cluster.Allocation, tasks ...string) *cluster.Allocation {
	next := testAlloc(number, cluster.JobTypeService, func(j *cluster.Job) { j.Version = old.Job.Version + 1 }, tasks...)
	next.Rare = &cluster.AllocationExtra{PreviousAllocation: old.ID}
	return next
}

// The replacement prepares while the old allocation runs, also across an agent restart, and starts
// after that has stopped.
func TestReplacementWaitsInStandby(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["web"] = func(int) taskScript { return taskScript{ignoresSignals: true} }
		n := w.start(0)
		old := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web", "side"), nil)
		sleep(time.Second)
		next := w.putAlloc(replacementAlloc(2, old, "web", "side"), nil)
		for _, moment := range []string{"at first", "after a restart of the agent"} {
			sleep(time.Minute)
			got := w.alloc(next.ID)
			if len(w.started()) != 2 || len(w.known()) != 2 || got.ClientStatus != cluster.ClientPending || !got.Ready() {
				t.Fatalf("%s: starts %v, known %v, status %v, %s; want 2 tasks and a pending, ready replacement", moment, w.started(), w.known(), got.ClientStatus, eventTypes(taskState(t, got, "web")))
			}
			n.stop()
			n = w.start(0)
		}
		defer n.stop()
		if want := []string{next.ID.String() + "/web/1", next.ID.String() + "/side/1"}; !slices.Equal(slices.Sorted(slices.Values(w.prepared)), slices.Sorted(slices.Values(want))) {
			t.Errorf("made ready: %v, want %v", w.prepared, want)
		}
		w.putAlloc(old, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		w.putAlloc(next, nil)
		sleep(4 * time.Second)
		if len(w.started()) != 2 {
			t.Fatalf("the replacement started while the old allocation was stopping: %v", w.started())
		}
		sleep(2 * time.Second)
		got := w.alloc(next.ID)
		if want := "Received, Task Setup, Ready, Started"; got.ClientStatus != cluster.ClientRunning || eventTypes(taskState(t, got, "web")) != want {
			t.Errorf("status %v, %s, want %s", got.ClientStatus, eventTypes(taskState(t, got, "web")), want)
		}
		if running := w.running(); len(running) != 2 || !strings.HasPrefix(running[0], next.ID.String()) {
			t.Errorf("running: %v, want the replacement's 2 tasks", running)
		}
	})
}

// Neither an unrecoverable failure nor repeated failures affect the running allocation.
func TestFailedStandbyLeavesOldAllocRunning(t *testing.T) {
	for _, err := range []error{driver.Invalidf("no such image"), errDown} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			n := w.start(0)
			defer n.stop()
			old := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
			sleep(time.Second)
			w.scripts["web"] = func(int) taskScript { return taskScript{startErr: err} }
			next := w.putAlloc(replacementAlloc(2, old, "web"), nil)
			sleep(time.Minute)
			got := w.alloc(next.ID)
			web := taskState(t, got, "web")
			if got.ClientStatus != cluster.ClientFailed || got.Ready() || !strings.HasSuffix(eventTypes(web), "Driver Failure, Not Restarting") {
				t.Errorf("%v: status %v, %s; want a driver failure without a restart", err, got.ClientStatus, eventTypes(web))
			}
			if running := w.running(); len(running) != 1 || len(w.started()) != 1 || len(w.sentSignals()) != 0 {
				t.Errorf("%v: running %v, starts %v, signals %v; want 1, 1, none", err, running, w.started(), w.sentSignals())
			}
		})
	}
}

// This also works while it is still preparing.
func TestStandbyAllocCanBeStopped(t *testing.T) {
	for _, takes := range []time.Duration{0, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			n := w.start(0)
			defer n.stop()
			old := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
			sleep(time.Second)
			w.scripts["web"] = func(int) taskScript { return taskScript{startDelay: takes} }
			next := w.putAlloc(replacementAlloc(2, old, "web"), nil)
			sleep(time.Minute)
			w.putAlloc(next, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
			sleep(time.Second)
			if got := w.alloc(next.ID); got.ClientStatus != cluster.ClientComplete || len(w.started()) != 1 || len(w.running()) != 1 {
				t.Errorf("%v: status %v, starts %v, running %v; want complete, 1, 1", takes, got.ClientStatus, w.started(), w.running())
			}
		})
	}
}
