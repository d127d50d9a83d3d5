// This file implements the allocation runner, which starts, watches and stops tasks.

package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// allocRunner runs one allocation. All decisions are made in its loop (run). Slow operations run in
// their own goroutines, which post their results back to the loop.
type allocRunner struct {
	node  *Node
	id    cluster.ID
	log   *slog.Logger
	inbox chan func()                 // results and requests, each run in the loop
	wake  chan struct{}               // holds a token while the loop should look at the node again
	done  chan struct{}               // closed when the loop has exited
	state atomic.Pointer[allocRecord] // the newest record, for other goroutines; never modified
	acked atomic.Bool                 // the servers know the final state
	// forgotten is set while the servers do not list the allocation.
	forgotten atomic.Bool
	readers   atomic.Int32 // HTTP requests and migrations in progress; they block automatic GC
	// blockedOnDisk is set while a process of the allocation waits for a hung disk.
	blockedOnDisk atomic.Bool
	passedVolumes atomic.Bool            // a driver was asked to start a task with volumes
	volumeFenced  atomic.Pointer[string] // why the allocation has lost a replicated or shared volume
	// migrateLock holds a token while a task migrates the ephemeral disk.
	migrateLock chan struct{}
	fsGroups    fsGroupState
	// networkLock holds a token while the network is being set up.
	networkLock chan struct{}
	// attachQueues has a queue for each task.
	attachQueues []attachQueue

	// Only the loop may use the fields from here to goroutines.

	rec              allocRecord
	ops              []pendingOp
	failures         []int // consecutive failed actions, per task
	cancelStart      []context.CancelFunc
	cancelTaskAPI    []context.CancelFunc
	cancelHooks      []context.CancelFunc // ends the hooks in progress
	shuttingDown     bool                 // the node is shutting down and stops its tasks
	updatingNetwork  bool                 // see syncNetwork
	exitBy           int64                // when grace periods end, while shuttingDown
	needsResync      bool                 // compare the servers' next copy of the allocation with the record
	restoredAt       int64                // when the record was loaded from the journal; 0 once its state is confirmed
	serial           int                  // of the newest action
	saveErr          error                // why the latest change could not be written
	saveAt           int64                // when to retry the write
	saving           chan error           // delivers the result of the write in flight; nil without one
	saveNext         durability           // of the changes since that write began
	syncAt           int64                // when to sync the record; 0 unless persistSoon is pending
	wasSynced        bool                 // whether the journal may hold a synced record
	force            forceState
	healthAt         int64
	clockReadAt      time.Time // see followClock
	clockShowed      int64     // the wall clock at that moment
	reported         cluster.AllocUpdate
	checkCancels     map[string]context.CancelFunc
	probeCancels     map[string]context.CancelFunc
	templateWatchers map[string]templateWatcher // by task name
	rendered         map[string]*render.Result  // what each task was last started with
	loopCtx          context.Context            // canceled when the loop exits; nil before it starts
	commands         map[string]*activeCommand  // commands in progress, by ID
	goroutines       sync.WaitGroup

	mu           sync.Mutex
	checkResults map[string]cluster.CheckStatus // of active checks and probes, by ID; guarded by mu
}

func newAllocRunner(n *Node, r allocRecord, restored bool) *allocRunner {
	run := &allocRunner{
		node:             n,
		id:               r.Alloc.ID,
		log:              n.log.With("alloc", r.Alloc.ID.String(), "job", r.Alloc.JobID()),
		inbox:            make(chan func()),
		wake:             make(chan struct{}, 1),
		migrateLock:      make(chan struct{}, 1),
		networkLock:      make(chan struct{}, 1),
		attachQueues:     newAttachQueues(len(r.Tasks)),
		done:             make(chan struct{}),
		rec:              r,
		wasSynced:        restored,
		clockReadAt:      time.Now(),
		clockShowed:      now(),
		ops:              make([]pendingOp, len(r.Tasks)),
		failures:         make([]int, len(r.Tasks)),
		cancelStart:      make([]context.CancelFunc, len(r.Tasks)),
		cancelTaskAPI:    make([]context.CancelFunc, len(r.Tasks)),
		cancelHooks:      make([]context.CancelFunc, len(r.Tasks)),
		checkCancels:     map[string]context.CancelFunc{},
		probeCancels:     map[string]context.CancelFunc{},
		templateWatchers: map[string]templateWatcher{},
		rendered:         map[string]*render.Result{},
		checkResults:     map[string]cluster.CheckStatus{},
		commands:         map[string]*activeCommand{},
	}
	if restored {
		run.restoredAt, run.needsResync, run.reported = now(), true, r.allocUpdate()
		if startDurability(r) == persistSoon && !r.Status.Terminal() { // the previous agent may have crashed before its sync
			run.syncAt = now() + int64(syncDelay)
		}
	}
	run.state.Store(&r)
	return run
}

func now() int64 { return time.Now().UnixNano() }

// record returns the newest record. The caller must not modify it.
func (r *allocRunner) record() *allocRecord { return r.state.Load() }

// hasExited reports whether the loop has exited, after which the record is final.
func (r *allocRunner) hasExited() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// run returns when the allocation is done, or when ctx is done, in which case its tasks keep
// running.
func (r *allocRunner) run(ctx context.Context) {
	defer close(r.done)
	defer r.goroutines.Wait()
	defer r.flushSaves()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r.loopCtx = ctx
	r.restoreTaskAPIs(ctx)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		clockChanged := r.node.config.Clock.Changed()
		until := r.advance(ctx)
		if r.rec.isDone() && !r.isUnsaved() {
			r.tearDownNetwork(ctx)
			return
		}
		var timerC <-chan time.Time
		if until > 0 {
			timer.Reset(max(time.Duration(until-r.now()), 0))
			timerC = timer.C
		}
		select {
		case <-ctx.Done():
			return
		case fn := <-r.inbox:
			r.followClock()
			fn()
		case err := <-r.saving:
			r.finishSave(err)
		case <-r.wake:
		case <-clockChanged:
		case <-timerC:
		}
	}
}

// followClock adjusts the record if the host's clock was set since the last call.
func (r *allocRunner) followClock() {
	at := time.Now()
	wall := at.UnixNano()
	step := time.Duration(wall-r.clockShowed) - at.Sub(r.clockReadAt)
	r.clockReadAt, r.clockShowed = at, wall
	if step.Abs() < time.Minute {
		return
	}
	if r.restoredAt != 0 {
		r.restoredAt = wall
	}
	for i := range r.ops {
		r.ops[i].RetryAt, r.ops[i].WatchAt = min(r.ops[i].RetryAt, wall), min(r.ops[i].WatchAt, wall)
	}
	r.saveAt, r.syncAt, r.force.retryAt = min(r.saveAt, wall), min(r.syncAt, wall), min(r.force.retryAt, wall)
	r.setRecord(r.rec.withClockStep(step, wall), persistWrite)
}

// now returns the time for the record's deadlines. It ignores a step of the clock until followClock has
// seen it, because that would shift a deadline that already includes the step. Only the loop may call it.
func (r *allocRunner) now() int64 { return r.clockShowed + int64(time.Since(r.clockReadAt)) }

// wakeUp makes the loop advance. It does not block.
func (r *allocRunner) wakeUp() {
	wakeup.Send(r.wake)
}

// post sends fn to the loop and reports whether it will run.
func (r *allocRunner) post(ctx context.Context, fn func()) bool {
	select {
	case r.inbox <- fn:
		return true
	case <-r.done:
	case <-ctx.Done():
	}
	return false
}

// call runs fn in the loop and returns its result. It fails if the loop has exited.
func (r *allocRunner) call(ctx context.Context, fn func() error) error {
	result := make(chan error, 1)
	if !r.post(ctx, func() { result <- fn() }) {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return cluster.Errorf(cluster.CodeRejected, "allocation %s has finished: none of its tasks is running", r.id)
	}
	return <-result
}

// advance performs steps until there are none, and returns when the next is due (0: after an
// event).
func (r *allocRunner) advance(ctx context.Context) int64 {
	for ctx.Err() == nil {
		r.followClock()
		forceAt := earlier(r.syncForcedStop(ctx), r.limitGrace())
		if r.saveErr != nil && r.saving == nil && r.saveAt <= now() || r.syncAt != 0 && r.syncAt <= now() {
			r.save(persistSync)
		}
		timed, nextChange := r.rec.applyTimeLimits(r.now(), r.node.config.Clock.IsBehind())
		r.setRecord(timed, persistWrite)
		r.syncNetwork(ctx)
		r.syncChecks(ctx)
		r.syncProbes(ctx)
		r.syncHooks()
		r.syncTemplateWatchers(ctx)
		state := allocState{allocRecord: r.rec, Ops: r.ops, Now: r.now(), Unsaved: r.isUnsaved(), MaxKill: r.node.config.MaxKillTimeout,
			MaxGrace: r.node.config.MaxGracePeriod, NetworkOwners: r.node.networkOwners(r.rec)}
		r.syncStopPolicies(ctx, state)
		s := nextStep(r.desiredState(), state)
		if s.Action != actWait {
			r.doStep(ctx, s, state)
			continue
		}
		if r.saveErr != nil && !r.desiredState().Stop {
			reason := describeJournalError(r.saveErr) + ": the task starts once the journal is writable"
			r.setRecord(r.rec.withPendingEvent(cluster.EventSetupFailure, reason, now()), persistNone)
		}
		if blocker := r.node.volumeBlocker(r.rec); blocker != "" && r.rec.hasPendingTask() && !r.desiredState().Stop {
			r.setRecord(r.rec.withPendingEvent(cluster.EventDriver, blocker, now()), persistNone)
		}
		if r.node.awaitsPreempted(r.rec.Alloc) && r.node.volumeBlocker(r.rec) == "" && !r.desiredState().Stop {
			reason := "starts once the allocations that it preempted have stopped"
			r.setRecord(r.rec.withPendingEvent(cluster.EventDriver, reason, now()), persistNone)
		}
		until := earlier(earlier(s.Until, r.healthAt), earlier(earlier(nextChange, forceAt), r.syncAt))
		if r.saveErr != nil && r.saving == nil {
			until = earlier(until, r.saveAt)
		}
		return until
	}
	return 0
}

// desiredState combines what the servers and this node want of the tasks.
func (r *allocRunner) desiredState() desiredState {
	a := r.rec.Alloc
	return desiredState{
		Stop:      a.Terminal() || r.rec.Orphan || r.shuttingDown || r.rec.Fenced || r.rec.Exceeded || r.rec.Forced != nil,
		Immediate: r.shuttingDown || r.rec.Fenced || r.rec.Forced != nil,
		NoDelay:   a.SkipsShutdownDelay(),
		Standby:   r.rec.Standby,
		Blocked:   r.rec.hasPendingTask() && (r.node.mustWaitForPredecessor(a) || r.node.volumeBlocker(r.rec) != ""),
	}
}

func (r *allocRunner) stepInput() stepInput {
	return stepInput{desiredState: r.desiredState(), Now: r.now(), Jitter: rand.Float64(),
		MaxKill: r.node.config.MaxKillTimeout, MaxGrace: r.node.config.MaxGracePeriod}
}

// setRecord replaces the record. It updates the derived state and, if anything changed, publishes,
// persists and reports the result.
func (r *allocRunner) setRecord(rec allocRecord, keep durability) {
	rec = rec.withDerivedState(now())
	confirmedAt, confirmed := r.isStateConfirmed(rec)
	rec, r.healthAt = rec.decideHealth(confirmed, now())
	r.healthAt = earlier(r.healthAt, confirmedAt)
	if sameRecord(rec, r.rec) {
		return
	}
	keep = max(keep, finalDurability(r.rec, rec))
	r.rec = rec
	r.state.Store(&rec)
	r.node.notifyEndpoints()
	if keep != persistNone {
		r.save(keep)
	}
	r.report()
}

// sameRecord reports whether two records are equal. Allocations are immutable, so they are compared
// by pointer.
func sameRecord(a, b allocRecord) bool {
	if a.Alloc != b.Alloc {
		return false
	}
	a.Alloc, b.Alloc = nil, nil
	return reflect.DeepEqual(a, b)
}

// isStateConfirmed reports whether this process has itself observed the task states in the record.
// Just after an agent restart, an exit may not have been noticed and checks may not have run. It
// also returns when to check again (0: after an event).
func (r *allocRunner) isStateConfirmed(rec allocRecord) (int64, bool) {
	const moment = int64(300 * time.Millisecond)
	if r.restoredAt == 0 {
		return 0, true
	}
	if at := r.restoredAt + moment; now() < at {
		return at, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range rec.activeChecks() {
		if r.checkResults[c.id].Timestamp == 0 {
			return 0, false
		}
	}
	r.restoredAt = 0
	return 0, true
}

// report queues a status update if it differs from the previous one.
func (r *allocRunner) report() {
	update := r.rec.allocUpdate()
	if reflect.DeepEqual(update, r.reported) {
		return
	}
	r.node.reporter.enqueue(update, isUrgentUpdate(r.reported, update))
	r.reported = update
}

// updateAlloc applies a new version of the allocation from the servers.
func (r *allocRunner) updateAlloc(a *cluster.Allocation, standby bool) {
	if r.needsResync || a.ClientStatus == cluster.ClientUnknown { // the servers need a new report; see server/state
		r.needsResync = false
		r.node.reportIfChanged(&r.rec, a)
	}
	if !r.rec.hasSameTasks(a) {
		r.log.Error("ignoring a change to the tasks of a running allocation", "index", a.AllocModifyIndex)
		return
	}
	r.setRecord(r.node.withNetworkChecked(r.rec.withAlloc(a, standby, now()), r.rec.Alloc), persistWrite)
}

func (r *allocRunner) doStep(ctx context.Context, s step, state allocState) {
	i := s.Task
	switch s.Action {
	case actNewAttempt:
		r.setRecord(r.rec.withNewAttempt(i, state.Now), persistWrite)
		if r.saveErr != nil { // roll back: the driver has not been called
			r.setRecord(state.allocRecord, persistNone)
		}
		r.ops[i].Unjournaled = r.saving != nil
	case actBeginStop:
		r.setRecord(r.rec.withShutdown(i, s.Reason, s.SignalAt, state.Now), persistWrite)
	case actFinish:
		r.setRecord(r.rec.withFinished(i, state.Now), persistWrite)
	case actAbort:
		r.ops[i].Aborting = true
		r.cancelStart[i]()
	case actStart:
		r.startTask(ctx, i)
	case actWatch:
		r.waitTask(ctx, i)
	case actPostStart:
		r.runPostStart(ctx, i)
	case actSignal:
		r.stopTask(ctx, i, state.killTimeout(i))
	case actDestroy:
		r.destroyTask(ctx, i)
	}
}

// taskID returns the driver's ID for an attempt.
func taskID(alloc cluster.ID, task string, attempt int) string {
	return fmt.Sprintf("%s/%s/%d", alloc, task, attempt)
}

// driver returns the task's driver, or a missingDriver that fails the task cleanly.
func (r *allocRunner) driver(spec *cluster.Task) driver.Driver {
	if d := r.node.config.Drivers[spec.Driver]; d != nil {
		return d
	}
	return missingDriver(spec.Driver)
}

// runAsync runs work in a goroutine, and then fn in the loop unless that is exiting.
func (r *allocRunner) runAsync(ctx context.Context, work func(), fn func()) {
	r.goroutines.Go(func() {
		work()
		if ctx.Err() == nil {
			r.post(ctx, fn)
		}
	})
}

// runTaskOp is runAsync for an action on the i-th task. fn is dropped if the task has exited in the
// meantime.
func (r *allocRunner) runTaskOp(ctx context.Context, i int, work func(), fn func()) {
	r.serial++
	own := r.serial
	r.ops[i].Acting, r.ops[i].serial = true, own
	r.runAsync(ctx, work, func() {
		if r.ops[i].serial == own {
			r.ops[i].Acting = false
			fn()
		}
	})
}

// startTask starts the i-th task or, in standby, only prepares it.
func (r *allocRunner) startTask(ctx context.Context, i int) {
	attempt, cancel := context.WithCancel(ctx)
	r.ops[i].Aborting = false
	r.cancelStart[i] = cancel
	rec, d := r.rec, r.driver(r.rec.spec(i))
	id := taskID(r.id, rec.Tasks[i].Name, rec.Tasks[i].Attempt)
	prepareOnly := rec.Standby || rec.Tasks[i].PrepareOnly
	kind := cluster.EventSetupFailure
	notices, apiLifetime := r.startNotices(ctx, i), r.taskAPILifetime(ctx, i)
	var err error
	var ready *taskSetup
	r.runTaskOp(ctx, i, func() {
		defer cancel()
		defer notices.close()
		if err = r.node.fenceBeforeStart(attempt, rec.Alloc); err != nil {
			return
		}
		if !prepareOnly {
			if err = r.confirmBatchAssignment(attempt, rec.spec(i)); err != nil {
				return
			}
			if err = r.awaitPreviousAlloc(attempt, notices); err != nil {
				return
			}
			if err = r.migrateDisk(attempt, notices); err != nil {
				return
			}
		}
		if rec, err = r.setUpNetwork(attempt, rec); err != nil {
			return
		}
		if ready, err = r.node.setUpTask(attempt, rec, i, id, d, notices.send); err == nil {
			defer ready.releaseVolumes()
			if len(ready.volumes) > 0 && !prepareOnly {
				r.passedVolumes.Store(true)
				if err = r.applyFSGroups(attempt, ready); err != nil {
					return
				}
			}
			r.reportGaps(ctx, i, ready, notices)
			kind = cluster.EventDriverFailure
			if prepareOnly {
				err = prepareFunc(d)(attempt, ready.task, ready.notice)
			} else if err = r.attachMacvlans(attempt, rec, notices.send); err == nil {
				r.endLogLines(&rec.Tasks[i])
				r.openTaskAPI(apiLifetime, ready.task.Name, ready.notice)
				ready.task.SetLogTarget = r.logTargetSetter(i, ready.notice)
				start := r.attachQueues[i].startFunc(d, ready.spec)
				err = ready.withAnonymousVolumes(attempt, func() error { return start(attempt, ready.task, ready.notice) })
			}
			err = ready.redactor.Err(err)
		}
	}, func() {
		next := r.rec
		if rec.Network != nil {
			next = r.node.withNetworkChecked(next.withNetwork(*rec.Network), rec.Alloc) // the job may have changed meanwhile
		}
		if prepareOnly && (err == nil || kind == cluster.EventSetupFailure && rec.dependsOnPrestart(i)) {
			r.setRecord(next.withPrepared(i, now()), persistWrite)
			return
		}
		if err == nil {
			r.rendered[rec.Tasks[i].Name] = ready.rendered
			r.setRecord(next.withStarted(i, r.now()).withJoinersRestarted(r.node.networkOwners(next), i, r.now()), startDurability(next))
			r.node.notifyTaskStarted()
			return
		}
		r.node.counters.driver.Add(1)
		r.log.Warn("cannot start task", "task", rec.Tasks[i].Name, "err", err)
		failure := cluster.EventDetails{Message: err.Error(), Cause: causeOf(err)}
		r.setRecord(next.withStartFailure(i, kind, failure, errors.Is(err, driver.ErrInvalid), r.stepInput()), persistSync)
	})
}

// endLogLines makes the output of a restarted task begin on a new line.
func (r *allocRunner) endLogLines(t *taskRecord) {
	if t.Attempt <= 1 {
		return
	}
	for _, stream := range []string{"stdout", "stderr"} {
		if err := allocfs.EndLogLine(r.node.fileTree(r), t.Name, stream); err != nil {
			r.log.Warn("cannot end the last line of the task's log; its next run continues that line", "task", t.Name, "err", err)
		}
	}
}

// prepareFunc returns the driver's Prepare method, or a no-op.
func prepareFunc(d driver.Driver) func(context.Context, driver.Task, func(string)) error {
	if p, ok := d.(driver.Preparer); ok {
		return p.Prepare
	}
	return func(context.Context, driver.Task, func(string)) error { return nil }
}

func (r *allocRunner) waitTask(ctx context.Context, i int) {
	r.ops[i].Watching = true
	d, id := r.driver(r.rec.spec(i)), taskID(r.id, r.rec.Tasks[i].Name, r.rec.Tasks[i].Attempt)
	rec, given := r.rec, r.rendered[r.rec.Tasks[i].Name]
	var exit driver.Exit
	var err error
	r.runAsync(ctx, func() {
		if exit, err = d.Wait(ctx, id); ctx.Err() == nil {
			exit.Message = cmp.Or(exit.Message, r.terminationMessage(ctx, &rec, i, exit, given))
			r.checkAnonymousVolumes() // before the servers learn of the exit
		}
	}, func() {
		r.ops[i].Watching = false
		if err != nil && !errors.Is(err, driver.ErrUnknown) {
			r.node.counters.driver.Add(1)
			r.log.Warn("cannot wait for task", "task", r.rec.Tasks[i].Name, "err", err)
			r.ops[i].WatchAt = now() + int64(r.backoff(i))
			return
		}
		if err != nil {
			exit = driver.Exit{Unknown: true, Message: "the exit status is unknown"}
			if r.rec.Tasks[i].Shutdown.KillAt != 0 {
				exit = driver.Exit{Signal: 9}
			}
		}
		r.log.Info("task exited", "task", r.rec.Tasks[i].Name, "code", exit.Code, "signal", exit.Signal, "unknown", exit.Unknown)
		r.failures[i] = 0
		r.ops[i] = pendingOp{}
		r.setRecord(r.rec.withExit(i, exit, r.stepInput()), persistSync)
	})
}

// stopTask runs the pre_stop hooks and sends the kill signal; the task is killed forcibly after the
// timeout. If sending fails, for example because the engine does not respond, it is retried for the
// same duration. An invalid signal, from a job of an older version, is replaced by the driver's
// default.
func (r *allocRunner) stopTask(ctx context.Context, i int, timeout time.Duration) {
	d, id := r.driver(r.rec.spec(i)), taskID(r.id, r.rec.Tasks[i].Name, r.rec.Tasks[i].Attempt)
	signal, log := r.rec.spec(i).KillSignal, r.log.With("task", r.rec.Tasks[i].Name)
	r.setRecord(r.rec.withGraceBegun(i, timeout, r.now()), persistWrite)
	shutdown := r.rec.Tasks[i].Shutdown
	left, name, preStop := timeout, "", r.preStopFunc(ctx, i, shutdown.hookTime(timeout, r.now()))
	r.runTaskOp(ctx, i, func() {
		if preStop(); ctx.Err() != nil { // the next agent runs the hooks again
			return
		}
		start := now()
		timeout = shutdown.signalTime(timeout, start)
		left = timeout
		for {
			name = stopSignalName(ctx, d, id, signal)
			r.thawForSignal(ctx, id)
			err := signalWithTimeout(ctx, d, id, signal, r.node.config.MaxKillTimeout)
			if err == nil || errors.Is(err, driver.ErrUnknown) || ctx.Err() != nil { // on shutdown, the next agent sends it
				return
			}
			r.node.counters.driver.Add(1)
			log.Warn("cannot send the stop signal to task", "signal", signal, "err", err)
			if errors.Is(err, driver.ErrInvalid) && signal != "" {
				signal = ""
				continue
			}
			left = max(0, timeout-time.Duration(now()-start))
			if left == 0 || !timeutil.Sleep(ctx, min(left, time.Second)) {
				return
			}
			left = timeout
		}
	}, func() {
		r.setRecord(r.rec.withStopSignal(i, name, left, r.now()), persistWrite)
	})
}

func signalWithTimeout(ctx context.Context, d driver.Driver, id, signal string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return d.Signal(ctx, id, signal)
}

// stopSignalName returns the name of the signal that stops a task, or "" if its driver does not say
// soon. signal is its kill_signal.
func stopSignalName(ctx context.Context, d driver.Driver, id, signal string) string {
	if named, ok := d.(driver.StopSignaler); ok && signal == "" {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		signal, _ = named.StopSignal(ctx, id) // sending the signal reports the same error
	}
	return signal
}

func (r *allocRunner) destroyTask(ctx context.Context, i int) {
	t, d := r.rec.Tasks[i], r.driver(r.rec.spec(i))
	r.ops[i].Aborting = true // there is no start in flight to abort
	r.closeTaskAPI(i)
	var err error
	r.runTaskOp(ctx, i, func() {
		for attempt := max(t.Oldest, 1); attempt <= t.Attempt && err == nil; attempt++ {
			err = d.Destroy(ctx, taskID(r.id, t.Name, attempt))
		}
	}, func() {
		if err != nil {
			r.node.counters.driver.Add(1)
			r.log.Warn("cannot destroy task", "task", t.Name, "err", err)
			r.ops[i].RetryAt = now() + int64(r.backoff(i))
			return
		}
		if r.rec.Tasks[i].Stage == stageRunning { // the pending Wait reports the exit shortly
			r.ops[i].RetryAt = now() + int64(time.Second)
			return
		}
		r.failures[i] = 0
		r.ops[i] = pendingOp{}
		r.setRecord(r.rec.withDestroyed(i), persistWrite)
	})
}

// backoff counts a failure of the i-th task and returns the retry delay: 0.5 s to 30 s.
func (r *allocRunner) backoff(i int) time.Duration {
	r.failures[i]++
	return timeutil.Backoff{Min: 500 * time.Millisecond, Max: 30 * time.Second}.Delay(r.failures[i])
}

// missingDriver stands in for a driver that this node does not have.
type missingDriver string

func (m missingDriver) Fingerprint(context.Context) cluster.DriverState { return cluster.DriverState{} }

func (m missingDriver) Start(context.Context, driver.Task, func(string)) error {
	return driver.Invalidf("start task: this node has no driver %q", string(m))
}

func (m missingDriver) Wait(context.Context, string) (driver.Exit, error) {
	return driver.Exit{}, driver.ErrUnknown
}

func (m missingDriver) Signal(context.Context, string, string) error { return driver.ErrUnknown }

func (m missingDriver) Destroy(context.Context, string) error { return nil }

func (m missingDriver) Stats(context.Context, string) (driver.Stats, error) {
	return driver.Stats{}, driver.ErrUnknown
}
