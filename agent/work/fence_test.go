package work

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// fakeFence records its calls. The test decides which leases expire.
type fakeFence struct {
	mu         sync.Mutex
	registered map[cluster.ID]FenceSpec
	calls      int
	expired    []cluster.ID
}

func (f *fakeFence) Guard(_ context.Context, sent time.Duration, allocs map[cluster.ID]FenceSpec) ([]cluster.ID, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls++
	maps.Copy(f.registered, allocs)
	if sent <= 0 {
		panic("lease without a duration")
	}
	return slices.Clone(f.expired), nil
}

func (f *fakeFence) Unguard(_ context.Context, allocs []cluster.ID) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range allocs {
		delete(f.registered, id)
		f.expired = slices.DeleteFunc(f.expired, func(other cluster.ID) bool { return other == id })
	}
	return nil
}

func (f *fakeFence) lookup(id cluster.ID) (spec FenceSpec, reported bool, calls int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	spec, reported = f.registered[id]
	return spec, reported, f.calls
}

func (f *fakeFence) expire(id cluster.ID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.expired = append(f.expired, id)
}

func fencedJob(j *cluster.Job) {
	d := cluster.DefaultDisconnect()
	d.StopOnClientAfter = time.Minute
	j.TaskGroups[0].Disconnect = &d
}

func TestHeartbeatsAreRelaxedOnlyWithoutFencedAllocs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, f := newTestEnv(t), &fakeFence{registered: map[cluster.ID]FenceSpec{}}
		relaxed := func(c *Config) {
			c.Fence, c.RelaxedHeartbeat = f, func() (time.Duration, time.Duration) { return time.Minute, time.Hour }
		}
		n := w.start(0, relaxed)
		defer func() { n.stop() }()
		during := func(d time.Duration) int {
			w.mu.Lock()
			w.heartbeats = 0
			w.mu.Unlock()
			sleep(d)
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.heartbeats
		}
		sleep(90 * time.Second)
		if got := during(10 * time.Minute); got != 10 {
			t.Errorf("got %d heartbeats in 10 minutes without allocations, want 10", got)
		}
		w.putAlloc(testAlloc(1, cluster.JobTypeBatch, fencedJob, "web"), nil)
		if got := during(10 * time.Second); got < 9 || len(w.running()) != 1 {
			t.Errorf("%d heartbeats in 10 s with a fenced allocation, running %v; want at least 9, and 1 task", got, w.running())
		}
		if _, timeout := n.node.heartbeatTimes(); timeout != heartbeatTimeout {
			t.Errorf("heartbeat timeout with a fenced allocation = %v, want %v", timeout, heartbeatTimeout)
		}
		n.stop()
		n = w.start(0, relaxed)
		if got := during(10 * time.Second); got < 8 {
			t.Errorf("got %d heartbeats in the 10 s after a restart, want at least 8", got)
		}
	})
}

func TestFencedAllocIsKilledPermanently(t *testing.T) {
	for _, serversReachable := range []bool{true, false} { // whether the servers are reachable when the lease expires
		synctest.Test(t, func(t *testing.T) {
			w, f := newTestEnv(t), &fakeFence{registered: map[cluster.ID]FenceSpec{}}
			n := w.start(0, func(c *Config) { c.Fence = f })
			defer n.stop()
			a := w.putAlloc(testAlloc(1, cluster.JobTypeBatch, fencedJob, "web"), nil)
			free := w.putAlloc(testAlloc(2, cluster.JobTypeBatch, nil, "web"), nil)
			sleep(3 * time.Second)
			spec, reported, before := f.lookup(a.ID)
			if !reported || spec.After != time.Minute || !spec.Containers || len(w.running()) != 2 {
				t.Fatalf("fenced = %v with %+v, running %v; want a 1m container fence and 2 tasks", reported, spec, w.running())
			}
			if _, reported, _ := f.lookup(free.ID); reported {
				t.Error("an allocation that needs no fence has one")
			}
			sleep(3 * time.Second)
			if _, _, calls := f.lookup(a.ID); calls < before+2 {
				t.Errorf("got %d renewals in 3 s, want at least 2", calls-before)
			}
			w.setDown(!serversReachable)
			sleep(2 * time.Second)
			f.expire(a.ID)
			w.exitProcess(taskID(a.ID, "web", 1), driver.Exit{Signal: 9})
			sleep(time.Minute)
			w.setDown(false)
			sleep(10 * time.Second)
			got := w.alloc(a.ID)
			if got.ClientStatus != cluster.ClientFailed || !strings.HasPrefix(got.Details().ClientDescription, "Killed: ") {
				t.Errorf("status %v: %q, want failed with \"Killed: \"; events: %s", got.ClientStatus, got.Details().ClientDescription, eventTypes(taskState(t, got, "web")))
			}
			if running := w.running(); len(running) != 1 {
				t.Errorf("running: %v, want 1 task", running)
			}
			if start := w.started(); slices.Contains(start, taskID(a.ID, "web", 2)) {
				t.Errorf("the fenced task was restarted: %v", start)
			}
			if _, reported, _ := f.lookup(a.ID); reported {
				t.Error("a terminal allocation is still fenced")
			}
		})
	}
}

func TestFencedAllocFailsWithoutFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, fencedJob, "web"), nil)
		sleep(time.Minute)
		if got := w.alloc(a.ID); got.ClientStatus != cluster.ClientFailed || len(w.started()) != 0 {
			t.Errorf("status %v, starts %v; want failed, none", got.ClientStatus, w.started())
		}
	})
}

// stalledServers renews leases, but returns no allocations until release is closed.
type stalledServers struct {
	ServerClient
	release <-chan struct{}
}

func (s stalledServers) Allocations(ctx context.Context, node cluster.ID, epoch, index uint64) (Assignments, error) {
	select {
	case <-s.release:
		return s.ServerClient.Allocations(ctx, node, epoch, index)
	case <-ctx.Done():
		return Assignments{}, ctx.Err()
	}
}

// The host reboots, and its allocation may have been rescheduled in the meantime. The lease is
// renewed before the node learns whether it was.
func TestFencedAllocWaitsForAssignments(t *testing.T) {
	for _, lost := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			w, release := newTestEnv(t), make(chan struct{})
			n := w.start(0, func(c *Config) { c.Fence = &fakeFence{registered: map[cluster.ID]FenceSpec{}} })
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, fencedJob, "web"), nil)
			sleep(3 * time.Second)
			n.stop()
			w.reboot("boot-2")
			n = w.start(0, func(c *Config) {
				c.Fence, c.Control = &fakeFence{registered: map[cluster.ID]FenceSpec{}}, stalledServers{c.Control, release}
			})
			defer n.stop()
			sleep(5 * time.Second)
			if start := w.started(); len(start) != 1 {
				t.Errorf("started before the assignments arrived: %v", start)
			}
			if lost {
				w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
			}
			close(release)
			sleep(5 * time.Second)
			want := 2
			if lost {
				want = 1
			}
			if start := w.started(); len(start) != want {
				t.Errorf("lost %v, started: %v; want %d starts", lost, start, want)
			}
		})
	}
}

// A new agent registers running allocations with the fence, and removes unknown ones.
func TestFenceIsReconciledAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, f := newTestEnv(t), &fakeFence{registered: map[cluster.ID]FenceSpec{}}
		withFence := func(c *Config) { c.Fence = f }
		n := w.start(0, withFence)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, fencedJob, "web"), nil)
		sleep(3 * time.Second)
		n.stop()
		f.Unguard(t.Context(), []cluster.ID{a.ID})
		gone := cluster.ID{7}
		f.expire(gone)
		n = w.start(0, withFence)
		defer n.stop()
		sleep(3 * time.Second)
		if _, reported, _ := f.lookup(a.ID); !reported || len(w.running()) != 1 {
			t.Errorf("fenced = %v, running %v; want true, 1 task", reported, w.running())
		}
		if f.mu.Lock(); len(f.expired) != 0 {
			t.Errorf("expired fences = %v, want none", f.expired)
		}
		f.mu.Unlock()
	})
}
