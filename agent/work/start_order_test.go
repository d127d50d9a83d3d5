package work

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// replacementChain simulates a database allocation and its replacements, as one node sees them.
// Some run elsewhere, some stop before they start, and some are garbage collected while stopping.
// The agent and the servers fail at random.
type replacementChain struct {
	*testEnv
	n         *testAgent
	rand      *rand.Rand
	all       []*cluster.Allocation // on this node, oldest first
	newest    cluster.ID            // the one that should run; zero if it runs elsewhere
	history   []string
	snapshots []serverSnapshot
}

func (r *replacementChain) logf(format string, args ...any) {
	r.history = append(r.history, fmt.Sprintf("%v ", time.Now().UTC().Format("04:05.000"))+fmt.Sprintf(format, args...))
}

// replace stops the newest allocation and replaces it, here or on another node. A local replacement
// may first be in standby.
func (r *replacementChain) replace(here bool) {
	number := byte(len(r.history) + 2)
	previous := r.newest
	next := testAlloc(number, cluster.JobTypeService, func(j *cluster.Job) {
		j.TaskGroups[0].ShutdownDelay = time.Duration(r.rand.IntN(3)) * time.Second
		j.Version = uint64(len(r.history))
	}, "db")
	next.Ports = nil
	next.Rare = &cluster.AllocationExtra{PreviousAllocation: previous}
	old := r.alloc(previous)
	if old != nil && here && r.rand.IntN(2) == 0 {
		r.logf("%s stands by for %s", next.ID, previous)
		next = r.putAlloc(next, nil)
		for range r.rand.IntN(4) {
			sleep(time.Duration(r.rand.IntN(500)) * time.Millisecond)
			r.checkExclusive()
		}
		select {
		case <-r.n.done: // the agent is down
		default:
			if r.rand.IntN(4) == 0 {
				r.logf("agent restarts")
				r.n.stop()
				r.n = r.start(0)
			}
		}
	}
	if old != nil {
		r.putAlloc(old, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
	}
	r.logf("%s replaces %s, here: %v", next.ID, previous, here)
	r.newest = next.ID
	if here {
		r.all = append(r.all, r.putAlloc(next, nil))
	}
}

func (r *replacementChain) randomStep() {
	r.saveSnapshot()
	switch what := r.rand.IntN(13); {
	case what < 5:
		r.replace(r.rand.IntN(4) > 0)
	case what < 7 && len(r.all) > 0:
		if a := r.all[r.rand.IntN(len(r.all))]; a.ID != r.newest {
			r.logf("the servers forget %s", a.ID)
			r.forget(a.ID)
		}
	case what < 9:
		away := time.Duration(r.rand.IntN(4000)) * time.Millisecond
		r.logf("the agent is away for %v", away)
		r.n.stop()
		if r.rand.IntN(2) == 0 {
			r.replace(true)
		}
		sleep(away)
		r.n = r.start(0)
	case what < 10:
		r.logf("server availability changes")
		r.setDown(r.rand.IntN(2) == 0)
	case what < 11 && r.alloc(r.newest) != nil:
		r.logf("%s takes another version in place", r.newest)
		r.putAlloc(r.alloc(r.newest), nil)
	case what < 13:
		r.restoreSnapshot()
	}
}

// serverSnapshot is a copy of the servers' state.
type serverSnapshot struct {
	index   uint64
	allocs  map[cluster.ID]*cluster.Allocation
	changed map[cluster.ID]uint64
	newest  cluster.ID
}

// saveSnapshot copies the servers' state, like a server that then stops receiving updates.
func (r *replacementChain) saveSnapshot() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.snapshots = append(r.snapshots, serverSnapshot{r.index, maps.Clone(r.allocs), maps.Clone(r.changed), r.newest})
}

// restoreSnapshot restores the servers from a slightly older copy.
func (r *replacementChain) restoreSnapshot() {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.snapshots[max(0, len(r.snapshots)-1-r.rand.IntN(4))]
	r.logf("the cluster is re-formed from index %d, where %s was to run", c.index, c.newest)
	r.epoch++
	r.index, r.allocs, r.changed, r.newest = c.index, maps.Clone(c.allocs), maps.Clone(c.changed), c.newest
	close(r.updated)
	r.updated = make(chan struct{})
}

// checkExclusive fails if two allocations of the chain run at once.
func (r *replacementChain) checkExclusive() {
	if running := r.running(); len(running) > 1 {
		r.t.Errorf("two allocations use one directory: %v\n%s", running, strings.Join(r.history, "\n"))
	}
}

// Random scenarios check the invariant of mustWaitFor.
func TestReplacementChainRunsOneAtOnce(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20 / sweepStep()) {
		synctest.Test(t, func(t *testing.T) {
			w := newTmpfsTestEnv(t)
			l := &replacementChain{testEnv: w, rand: rand.New(rand.NewPCG(seed, 0))}
			rng2 := rand.New(rand.NewPCG(seed, 1)) // separate, because the driver uses it on other goroutines
			w.scripts["db"] = func(int) taskScript { return taskScript{ignoresSignals: rng2.IntN(2) == 0} }
			l.n = w.start(0)
			l.replace(true)
			for range 40 {
				l.randomStep()
				for range 1 + l.rand.IntN(8) {
					sleep(time.Duration(l.rand.IntN(500)) * time.Millisecond)
					l.checkExclusive()
				}
			}
			l.setDown(false)
			l.replace(true)
			sleep(2 * time.Minute)
			if got := l.running(); len(got) != 1 || !strings.HasPrefix(got[0], l.newest.String()) {
				t.Errorf("seed %d: running at the end = %v, want %s\n%s", seed, got, l.newest, strings.Join(l.history, "\n"))
			}
			l.saveSnapshot()
			for id, a := range l.snapshots[len(l.snapshots)-1].allocs {
				if id != l.newest && !a.ClientStatus.Terminal() {
					t.Errorf("seed %d: final status of %s = %s, want terminal\n%s", seed, id, a.ClientStatus, strings.Join(l.history, "\n"))
				}
			}
			l.n.stop()
		})
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// A restored cluster gets the reports that it lacks, even if its index is not smaller.
func TestStatusIsResentInNewEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		l := &replacementChain{testEnv: w, rand: rand.New(rand.NewPCG(1, 0))}
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "db"), nil)
		l.saveSnapshot()
		sleep(time.Second)
		l.restoreSnapshot()
		w.putAlloc(testAlloc(2, cluster.JobTypeService, nil, "other"), nil)
		sleep(time.Second)
		if got := w.alloc(a.ID).ClientStatus; got != cluster.ClientRunning {
			t.Errorf("reported status = %s, want running", got)
		}
	})
}

// Its index may be smaller than that of a change that was lost in the restore.
func TestStopFromNewEpochIsApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		l := &replacementChain{testEnv: w, n: w.start(0), rand: rand.New(rand.NewPCG(1, 0))}
		defer func() { l.n.stop() }()
		l.replace(true)
		l.saveSnapshot()
		for range 5 {
			w.putAlloc(w.alloc(l.newest), nil)
		}
		sleep(time.Second)
		l.restoreSnapshot()
		l.replace(true)
		sleep(10 * time.Second)
		if got := l.running(); len(got) != 1 || !strings.HasPrefix(got[0], l.newest.String()) {
			t.Errorf("%v run, wanted is %s", got, l.newest)
		}
	})
}

func TestMustWaitFor(t *testing.T) {
	before := testAlloc(1, cluster.JobTypeService, nil, "db")
	before.Index = 1
	for _, c := range []struct {
		name string
		edit func(*cluster.Allocation)
		want bool
	}{
		{"same allocation index", func(a *cluster.Allocation) { a.Ports = nil }, true},
		{"another index", func(a *cluster.Allocation) { a.Index, a.Ports = 2, nil }, false},
		{"another index with the same port", func(a *cluster.Allocation) { a.Index = 2 }, true},
		{"renamed group", func(a *cluster.Allocation) {
			a.Ports, a.TaskGroup, a.Index = nil, "h", 0
			a.Job = testAlloc(2, cluster.JobTypeService, func(j *cluster.Job) { j.TaskGroups[0].Name = "h" }, "db").Job
		}, true},
		{"another group of the job", func(a *cluster.Allocation) {
			a.Ports, a.TaskGroup = nil, "h"
			a.Job = testAlloc(2, cluster.JobTypeService, func(j *cluster.Job) {
				j.TaskGroups = append(j.TaskGroups, j.TaskGroups[0])
				j.TaskGroups[1].Name = "h"
			}, "db").Job
		}, false},
		{"another job", func(a *cluster.Allocation) {
			a.Ports = nil
			a.Job = testAlloc(2, cluster.JobTypeService, func(j *cluster.Job) { j.ID = "other" }, "db").Job
		}, false},
		{"another job with its port", func(a *cluster.Allocation) {
			a.Job = testAlloc(2, cluster.JobTypeService, func(j *cluster.Job) { j.ID = "other" }, "db").Job
		}, true},
		{"another job that preempted it", func(a *cluster.Allocation) {
			a.Ports, a.Rare = nil, &cluster.AllocationExtra{Preemption: &cluster.Preemption{Victims: []cluster.ID{before.ID}}}
			a.Job = testAlloc(2, cluster.JobTypeService, func(j *cluster.Job) { j.ID = "other" }, "db").Job
		}, true},
		{"itself", func(a *cluster.Allocation) { a.ID = before.ID }, false},
	} {
		a := testAlloc(2, cluster.JobTypeService, nil, "db")
		a.Index, a.Ports = 1, slices.Clone(before.Ports)
		c.edit(a)
		if got := mustWaitFor(a, before); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

// A stopping allocation stays so, even if restored servers want it running.
func TestIsStopping(t *testing.T) {
	task := func(reason stopReason) taskRecord {
		return taskRecord{TaskState: cluster.TaskState{State: cluster.TaskRunning}, Stage: stageRunning, Shutdown: taskShutdown{Why: reason}}
	}
	idle, dead := taskRecord{}, taskRecord{TaskState: cluster.TaskState{State: cluster.TaskDead}}
	for _, c := range []struct {
		name  string
		tasks []taskRecord
		want  bool
	}{
		{"runs", []taskRecord{task(reasonNone)}, false},
		{"is restarting", []taskRecord{task(reasonRestart)}, false},
		{"was signaled to stop", []taskRecord{dead, task(reasonStop)}, true},
		{"has a running task", []taskRecord{task(reasonStop), task(reasonNone)}, false},
		{"has not started", []taskRecord{idle}, false},
	} {
		for i := range c.tasks {
			c.tasks[i].Name = []string{"db", "side"}[i]
		}
		if got := (allocRecord{Alloc: testAlloc(1, cluster.JobTypeService, nil, "db", "side"), Tasks: c.tasks}).isStopping(); got != c.want {
			t.Errorf("allocation that %s: isStopping = %v, want %v", c.name, got, c.want)
		}
	}
}

// A waiting allocation may check for conflicts between any two applied allocations.
func TestStoppingAllocsAreAppliedFirst(t *testing.T) {
	var all []*cluster.Allocation
	for i, stops := range []bool{false, false, true, true} {
		a := testAlloc(byte(i+1), cluster.JobTypeService, nil, "db")
		if stops {
			a.DesiredStatus = cluster.DesiredStop
		}
		all = append(all, a)
	}
	got := ""
	for _, a := range sortForApply(all, func(id cluster.ID) bool { return id != all[0].ID && id != all[2].ID }) {
		got += fmt.Sprint(slices.Index(all, a) + 1)
	}
	if got != "4213" {
		t.Errorf("order = %s, want 4213", got)
	}
}
