package planner

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// planOne plans and commits one evaluation on the newest state, ignoring its backoff.
func (p *Planner) planOne(ctx context.Context, id cluster.ID, attempts *blockedEvals) error {
	for {
		snapshot, q := p.config.Snapshot(), newEvalQueue()
		q.blocked = attempts
		eval := snapshot.Eval(id)
		if eval == nil || eval.Done() {
			return nil
		}
		plan := p.prepare(ctx, snapshot, eval, q)
		if plan == nil && len(q.wakeup) > 0 {
			continue
		}
		if plan == nil {
			return nil
		}
		result, err := p.commit(ctx, eval, plan)
		p.overlay.release(id, result.index, result.dropped)
		if !result.dropped {
			return err
		}
	}
}

// submit registers a batch job whose allocations each need the given share of the node's 4000 MHz.
func (l *testState) submit(id string, priority, count, share int) {
	job := newJob(id, count, share)
	job.Type, job.Priority = cluster.JobTypeBatch, priority
	l.register(job)
}

// occupants lists the job of each allocation that uses the node, sorted.
func (l *testState) occupants() (jobs []string) {
	for a := range l.Snapshot().AllocsByNode(nodeID) {
		if a.Occupies() {
			jobs = append(jobs, a.JobID())
		}
	}
	slices.Sort(jobs)
	return jobs
}

// complete reports the job's allocations as complete.
func (l *testState) complete(job string) {
	for a := range l.Snapshot().AllocsByJob("default", job) {
		l.apply(&state.ReportAllocs{At: 1, Updates: []cluster.AllocUpdate{{ID: a.ID, ClientStatus: cluster.ClientComplete}}})
	}
}

// The clock stands still in this test, so no placement can depend on a backoff running out.
func TestFreedCapacityGoesToHighestPriorityThenOldest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		l.readyNode()
		p, _ := l.planner()
		go p.planEvaluations(t.Context())
		l.submit("first", 1, 1, 3000)
		synctest.Wait()
		l.submit("too-large", 100, 1, 9000)
		l.submit("low", 10, 1, 3000)
		var normal []string
		for i := range 2 * maxPendingPerRound {
			normal = append(normal, fmt.Sprint("normal-", 1000-i))
			l.submit(normal[i], 50, 1, 3000)
		}
		synctest.Wait()
		l.submit("high", 100, 1, 3000)
		for _, want := range slices.Concat([]string{"first", "high"}, normal, []string{"low"}) {
			synctest.Wait()
			if got := l.occupants(); !slices.Equal(got, []string{want}) {
				t.Fatalf("running %v, want %s", got, want)
			}
			l.complete(want)
		}
	})
}

func TestNewJobDoesNotOvertakeWaitingJob(t *testing.T) {
	l := newTestState(t)
	l.readyNode()
	p, _ := l.planner()
	q := newEvalQueue()
	var commits errgroup.Group
	round := func() {
		due, _ := p.dueEvals(l.Snapshot(), q.blocked, time.Now())
		p.planRound(t.Context(), l.Snapshot(), due, q, &commits)
		if err := commits.Wait(); err != nil {
			t.Fatal(err)
		}
	}
	l.submit("first", 50, 1, 3000)
	l.submit("waiting", 50, 1, 3000)
	round()
	l.complete("first")
	l.submit("new", 50, 1, 3000)
	round() // the commit that blocked "waiting" has not been collected yet
	q.collect(&p.overlay)
	round()
	if got := l.occupants(); !slices.Equal(got, []string{"waiting"}) {
		t.Errorf("running %v, want the job that waited", got)
	}
}

func (l *testState) pauseBroker(paused bool) {
	swap, _ := l.Snapshot().PutSchedulerConfig(cluster.SchedulerConfig{PauseEvalBroker: paused})
	l.apply(&state.SwapMeta{At: 1, Swaps: []state.MetaSwap{swap}})
}

func TestPausedBrokerSchedulesNothingUntilResumed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		l.readyNode()
		p, _ := l.planner()
		go p.planEvaluations(t.Context())
		synctest.Wait()
		l.pauseBroker(true)
		l.submit("web", 50, 1, 100)
		synctest.Wait()
		if got := l.occupants(); len(got) != 0 {
			t.Fatalf("placed while paused: %v", got)
		}
		l.pauseBroker(false)
		synctest.Wait()
		if got := l.occupants(); !slices.Equal(got, []string{"web"}) {
			t.Errorf("placed after resuming: %v, want web", got)
		}
	})
}

// The leader's clock was a year ahead when the allocation failed, and is corrected before or after the
// leader has delayed its replacement.
func TestFailureInTheFutureIsRescheduledAfterTheUsualDelay(t *testing.T) {
	for _, isDelayed := range []bool{false, true} {
		l := newTestState(t)
		l.readyNode()
		job := newJob("web", 1, 100)
		job.TaskGroups[0].Update = nil
		l.register(job)
		p, _ := l.planner()
		planAt := func(now time.Time) {
			due, _ := p.dueEvals(l.Snapshot(), &blockedEvals{}, now)
			for _, eval := range due {
				if err := p.planOne(t.Context(), eval.ID, &blockedEvals{}); err != nil {
					t.Fatal(err)
				}
			}
		}
		planAt(time.Now())
		future := time.Now().AddDate(1, 0, 0)
		eval := l.Snapshot().Job("default", "web").NewEval(cluster.ID{9}, cluster.TriggerAllocFailure, future)
		if isDelayed {
			eval.WaitUntil = future.Add(time.Minute).UnixNano()
		}
		for a := range l.Snapshot().Allocs() {
			l.apply(&state.ReportAllocs{At: future.UnixNano(), Updates: []cluster.AllocUpdate{{ID: a.ID, ClientStatus: cluster.ClientFailed}}, Evals: []cluster.Evaluation{eval}})
		}
		planAt(time.Now())
		if planAt(time.Now().Add(time.Minute)); len(l.occupants()) != 1 {
			t.Errorf("delayed %t: the allocation was not replaced within a minute", isDelayed)
		}
	}
}
