// This file implements the evaluation queue, ordered by priority.

package planner

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// Evaluations are planned in rounds. A round plans on one snapshot, one evaluation after the other
// in queue order, so each job sees only the capacity that the jobs ahead of it could not use.
// Commits run concurrently.

const (
	// maxConcurrentCommits limits concurrent commits. A plan spends most of its time waiting for
	// its commit.
	maxConcurrentCommits = 16
	// maxPendingPerRound limits the pending evaluations of a round, which keeps its snapshot fresh.
	maxPendingPerRound = 4 * maxConcurrentCommits
)

// evalQueue is the state that planEvaluations keeps between rounds.
type evalQueue struct {
	blocked *blockedEvals
	// committing holds the plans whose commit has not been collected. Only rounds use it.
	committing map[cluster.JobKey]*cluster.Plan
	wakeup     chan struct{} // buffered: another round is needed
	nodes      roundNodes

	mu       sync.Mutex // guards finished
	finished []commitResult
}

// commitResult is the outcome of a plan's commit.
type commitResult struct {
	plan    *cluster.Plan
	index   uint64
	dropped bool // the state dropped all or part of the plan
}

func newEvalQueue() *evalQueue {
	return &evalQueue{blocked: new(blockedEvals), committing: map[cluster.JobKey]*cluster.Plan{}, wakeup: make(chan struct{}, 1)}
}

func (q *evalQueue) wake() {
	wakeup.Send(q.wakeup)
}

func (q *evalQueue) finish(result commitResult) {
	q.mu.Lock()
	q.finished = append(q.finished, result)
	q.mu.Unlock()
	q.wake()
}

// collect releases the jobs and the reserved capacity of finished commits. It runs between rounds,
// because a round's snapshot does not contain the plans that were committed during it.
func (q *evalQueue) collect(o *planOverlay) {
	q.nodes = roundNodes{}
	q.mu.Lock()
	finished := q.finished
	q.finished = nil
	q.mu.Unlock()
	for _, c := range finished {
		o.release(c.plan.Eval.ID, c.index, c.dropped)
		delete(q.committing, cluster.JobKey{Namespace: c.plan.Namespace, ID: c.plan.JobID})
	}
}

// planEvaluations plans pending evaluations, and blocked ones that may fit now, until ctx is done.
func (p *Planner) planEvaluations(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentCommits + 1)
	q := newEvalQueue()
	defer q.collect(&p.overlay)
	group.Go(func() error {
		p.watchRevivedNodes(ctx, func() {
			q.blocked.retryAll()
			q.wake()
		})
		return nil
	})
	for ctx.Err() == nil {
		q.collect(&p.overlay)
		snapshot := p.config.Snapshot()
		if snapshot.IsEvalBrokerPaused() {
			p.awaitResume(ctx, snapshot)
			continue
		}
		due, next := p.dueEvals(snapshot, q.blocked, time.Now())
		due, next, err := p.throttleEvals(ctx, snapshot, due, next, time.Now())
		if err != nil {
			group.Go(func() error { return err }) // cancels the other goroutines
			break
		}
		p.planRound(ctx, snapshot, due, q, group)
		Await(ctx, p.store, snapshot.Index(), next, q.wakeup,
			state.TableKey(state.Evals), state.TableKey(state.Nodes), state.TableKey(state.Room), state.TableKey(state.Volumes), state.SchedulerConfigKey())
	}
	return group.Wait()
}

// awaitResume returns when the paused evaluation broker may have been resumed, or ctx is done.
func (p *Planner) awaitResume(ctx context.Context, snapshot *state.Snapshot) {
	p.logger.Warn("no allocation is placed or replaced", "why", cluster.BrokerPausedAdvice)
	Await(ctx, p.store, snapshot.Index(), time.Time{}, nil, state.SchedulerConfigKey())
}

// isRescheduleFromTheFuture reports whether a clock that was ahead has delayed the replacement of a failed
// allocation. The job would stay down until that date.
func isRescheduleFromTheFuture(eval *cluster.Evaluation, now time.Time) bool {
	return eval.TriggeredBy == cluster.TriggerAllocFailure && isFromTheFuture(eval.CreateTime, now)
}

// isFromTheFuture reports whether a clock that was ahead has recorded a time, given in Unix nanoseconds.
func isFromTheFuture(nanos int64, now time.Time) bool {
	return time.Unix(0, nanos).Sub(now) > time.Minute
}

// dueEvals returns the evaluations to consider, in queue order, and the time at which more become due
// without a state change. It includes blocked evaluations that are backing off.
func (p *Planner) dueEvals(snapshot *state.Snapshot, blocked *blockedEvals, now time.Time) (due []*cluster.Evaluation, next time.Time) {
	for eval := range snapshot.PendingEvals() {
		if at := time.Unix(0, eval.WaitUntil); at.After(now) && !isRescheduleFromTheFuture(eval, now) {
			next = Earlier(next, at)
			continue
		}
		due = append(due, eval)
	}
	nodes, all := p.overlay.capacityIndexes(snapshot)
	scan, pending := blockedScan{retryTriggers{nodes, all, blocked.currentGeneration()}, snapshot.Index()}, len(due)
	if scan.triggers != blocked.settled.triggers {
		blocked.settled = blockedScan{}
		blocked.prune(snapshot)
	}
	for eval := range snapshot.BlockedEvals() {
		if eval.ModifyIndex <= blocked.settled.index {
			continue
		}
		capacityIndex := nodes
		if scheduler.WaitsForCapacity(eval) {
			capacityIndex = all
		}
		at, wanted := blocked.nextAttempt(eval, capacityIndex)
		if !wanted {
			continue
		}
		if at.After(now) {
			next = Earlier(next, at)
		}
		due = append(due, eval)
	}
	if len(due) == pending {
		blocked.settled = scan
	}
	sortQueue(snapshot, due)
	return due, next
}

func jobOf(eval *cluster.Evaluation) cluster.JobKey {
	return cluster.JobKey{Namespace: eval.Namespace, ID: eval.JobID}
}

// sortQueue orders evaluations by priority, and then by when their job was last submitted. An
// evaluation's own age would not do: a job gets a new one when it becomes blocked.
func sortQueue(snapshot *state.Snapshot, evals []*cluster.Evaluation) {
	type entry struct {
		eval      *cluster.Evaluation
		priority  int
		submitted uint64
	}
	entries := make([]entry, len(evals))
	for i, eval := range evals {
		e := entry{eval: eval, priority: eval.Priority}
		if job := snapshot.Job(eval.Namespace, eval.JobID); job != nil {
			e.submitted = job.JobModifyIndex
			if eval.JobModifyIndex != job.JobModifyIndex { // the priority may have changed since
				e.priority = job.Priority
			}
		}
		entries[i] = e
	}
	slices.SortStableFunc(entries, func(a, b entry) int {
		return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(a.submitted, b.submitted))
	})
	for i := range entries {
		evals[i] = entries[i].eval
	}
}

// planRound plans the evaluations in order and starts their commits in the group. It may stop
// early; a finishing commit then wakes the queue.
func (p *Planner) planRound(ctx context.Context, snapshot *state.Snapshot, due []*cluster.Evaluation, q *evalQueue, commits *errgroup.Group) {
	_, freed := p.overlay.capacityIndexes(snapshot)
	defer func() { q.nodes = roundNodes{} }() // an idle leader must not retain the snapshot
	var nodes []scheduler.Node                // for mayFit; nil when outdated
	pending := 0
	for _, eval := range due {
		if ctx.Err() != nil || pending == maxPendingPerRound {
			return
		}
		if plan := q.committing[jobOf(eval)]; plan != nil {
			if freed > plan.SnapshotIndex && scheduler.WaitsForCapacity(&plan.Eval) {
				return // this job has not been offered the freed capacity yet
			}
			continue
		}
		if q.blocked.isBackingOff(eval.ID, time.Now()) {
			if nodes == nil {
				nodes = p.overlay.nodes(snapshot, cluster.JobKey{})
			}
			if !mayFit(snapshot, eval, nodes) {
				continue
			}
		}
		plan := p.prepare(ctx, snapshot, eval, q)
		if plan == nil {
			continue
		}
		if len(plan.Places) > 0 {
			nodes = nil
		}
		if eval.Status == cluster.EvalPending {
			pending++
		}
		q.committing[jobOf(eval)] = plan
		commits.Go(func() error {
			result, err := p.commit(ctx, eval, plan)
			q.finish(result)
			return err
		})
	}
}

// mayFit is a cheap check whether some node has the capacity for a group that the blocked
// evaluation waits to place. If so, the evaluation skips its backoff.
func mayFit(snapshot *state.Snapshot, eval *cluster.Evaluation, nodes []scheduler.Node) bool {
	job := snapshot.Job(eval.Namespace, eval.JobID)
	if job == nil {
		return true
	}
	for name := range eval.FailedTGAllocs {
		group := job.Group(name)
		if group == nil {
			return true
		}
		placement := cluster.Placement{Needs: group.Resources()}
		for i := range nodes {
			if nodes[i].Ready() && nodes[i].Lacks(&placement) == "" {
				return true
			}
		}
	}
	for a := range snapshot.AllocsByJob(job.Namespace, job.ID) {
		if a.Occupies() && a.Job.Version != job.Version {
			return true // its replacement can reuse its capacity
		}
	}
	return false
}
