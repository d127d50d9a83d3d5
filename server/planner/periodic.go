// This file launches periodic (cron) jobs.

package planner

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/server/state"
)

const (
	// periodicCheckDelay is the minimum time between checks of the schedules, which job changes in
	// a busy cluster would trigger often.
	periodicCheckDelay = 20 * time.Millisecond
	// maxPeriodicSleep limits the timer, which does not notice a clock change or a suspended host.
	maxPeriodicSleep = 30 * time.Second
	// launchRetryDelay is the delay before a failed launch is retried.
	launchRetryDelay = 5 * time.Second
	// maxConcurrentLaunches limits concurrent launches. A launch spends most of its time waiting
	// for its commit.
	maxConcurrentLaunches = 64
)

// scheduleCache holds the parsed schedules, by job. Losing it only costs parsing them again.
type scheduleCache map[cluster.JobKey]cachedSchedule

type cachedSchedule struct {
	job        *cluster.Job
	launches   *cluster.Launches
	slots      *cluster.Schedule
	next       time.Time // when the job is next due; zero for never
	computedAt time.Time // when next was computed
}

// runPeriodic launches periodic jobs when they are due, until ctx is done. The launch history is
// only in the state.
func (p *Planner) runPeriodic(ctx context.Context) error {
	known := scheduleCache{}
	for ctx.Err() == nil && p.config.Clock.AwaitTrusted(ctx) {
		clockChanged := p.config.Clock.Changed()
		snapshot, now := p.store.Snapshot(), p.config.Clock.Now()
		if p.config.ClusterTime != nil && timeutil.IsFromTheFuture(now, p.config.ClusterTime()) {
			timeutil.Sleep(ctx, time.Second) // until the other servers confirm the clock, or take over
			continue
		}
		due, next := known.due(snapshot, now, p.config.Clock, p.logger)
		group := new(errgroup.Group)
		group.SetLimit(maxConcurrentLaunches)
		failed := make([]bool, len(due))
		for i, plan := range due {
			group.Go(func() error {
				failed[i] = !p.launchPeriodic(ctx, snapshot, plan, now)
				return nil
			})
		}
		group.Wait()
		if slices.Contains(failed, true) {
			next = Earlier(next, now.Add(launchRetryDelay))
		} else if len(due) > 0 {
			continue
		}
		if len(known) > 0 {
			timeutil.Sleep(ctx, periodicCheckDelay)
			next = Earlier(next, now.Add(maxPeriodicSleep))
		}
		Await(ctx, p.store, snapshot.Index(), next, clockChanged, state.TableKey(state.Jobs))
	}
	return nil
}

// dueLaunch is a periodic job that is due.
type dueLaunch struct {
	job *cluster.Job
	cluster.PeriodicAction
}

// due returns the jobs that are due now, and the time at which the next one becomes due without a
// state change.
func (c scheduleCache) due(snapshot *state.Snapshot, now time.Time, clock *hostclock.Clock, log *slog.Logger) (due []dueLaunch, next time.Time) {
	now = now.Round(0) // two monotonic readings would hide a step
	seen := map[cluster.JobKey]bool{}
	for job, launches := range snapshot.PeriodicJobs() {
		key := job.Key()
		seen[key] = true
		s, read := c[key]
		same := read && s.job == job && s.launches == launches
		if !same || s.slots == nil {
			slots := s.slots
			if !read || s.job.JobModifyIndex != job.JobModifyIndex || s.job.CreateIndex != job.CreateIndex {
				var err error
				if slots, err = job.Periodic.Schedule(); err != nil { // it was valid at registration
					log.Warn("periodic job not launched: this server cannot parse its schedule", "job", job.ID, "err", err)
				}
			}
			s = cachedSchedule{job: job, launches: launches, slots: slots}
			same = false
		}
		if s.slots == nil {
			c[key] = s
			continue
		}
		back := now.Before(s.computedAt) // the clock was set back
		if !same || back || !s.next.IsZero() && !now.Before(s.next) {
			t := launches.NextAction(s.slots, now)
			if since := clock.Correct(time.Unix(0, launches.Since)).UnixNano(); since != launches.Since { // registered while the clock was behind
				t = cluster.PeriodicAction{Restated: true, After: launches.Begin(since)}
			}
			s.next, s.computedAt = t.Next, now
			if t.After != nil {
				due = append(due, dueLaunch{job, t})
				s.next = now // stays due until the launch is committed
			}
		}
		c[key] = s
		if !s.next.IsZero() && s.next.After(now) {
			next = Earlier(next, s.next)
		}
	}
	maps.DeleteFunc(c, func(key cluster.JobKey, _ cachedSchedule) bool { return !seen[key] })
	return due, next
}

// launchPeriodic launches or skips the due slot, and reports whether that succeeded. A conflict
// with an earlier launch counts as success.
func (p *Planner) launchPeriodic(ctx context.Context, snapshot *state.Snapshot, t dueLaunch, now time.Time) bool {
	command := &state.LaunchJob{At: now.UnixNano(), Namespace: t.job.Namespace, ParentID: t.job.ID, CreateIndex: t.job.CreateIndex, Launches: t.After}
	log := p.logger.With("job", t.job.ID)
	switch {
	case t.Restated:
		log.Warn("periodic job was registered while the clock was wrong; restarting its schedule", "until", time.Unix(0, snapshot.Launches(t.job.Namespace, t.job.ID).Since))
	case hasWaitingLaunch(snapshot, t.job) && !t.job.Periodic.StopPrevious:
		log.Info("launch skipped: the previous launch is still waiting for a node", "slot", time.Unix(t.Slot, 0).UTC())
		command.Launches = t.Skip()
	case t.job.Periodic.ProhibitOverlap && hasActiveLaunch(snapshot, t.job):
		log.Info("launch skipped: the previous launch is still running", "slot", time.Unix(t.Slot, 0).UTC())
		command.Launches = t.Skip()
	default:
		if err := p.stopPrevious(ctx, snapshot, t.job, now); err != nil {
			log.Warn("cannot stop the previous launch, retrying", "err", err)
			return false
		}
		command.Job = t.job.PeriodicLaunch(t.Slot)
		if !command.Job.IsTemplate() {
			eval := command.Job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerPeriodicJob, now)
			command.Eval = &eval
		}
	}
	if t.Missed > 0 {
		log.Warn("launches missed", "objects", t.Missed, "slot", time.Unix(t.Range.From, 0).UTC(), "until", time.Unix(t.Range.To, 0).UTC())
	}
	_, err := p.config.Apply(ctx, command)
	switch {
	case err == nil, cluster.CodeOf(err) == cluster.CodeConflict, ctx.Err() != nil:
		return true
	case cluster.CodeOf(err) != cluster.CodeRejected:
		log.Warn("launch failed, retrying", "err", err)
	case now.Sub(time.Unix(t.Slot, 0)) < launchRetryDelay:
		log.Warn("launch is blocked until its namespace allows it", "slot", time.Unix(t.Slot, 0).UTC(), "err", err)
	}
	return false
}

// stopPrevious stops the unfinished launches of a job with stop_previous.
func (p *Planner) stopPrevious(ctx context.Context, snapshot *state.Snapshot, job *cluster.Job, now time.Time) error {
	if !job.Periodic.StopPrevious {
		return nil
	}
	for launch := range snapshot.Launched(job.Namespace, job.ID) {
		if launch.Stop || launch.Status == cluster.JobStatusDead {
			continue
		}
		eval := launch.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobDeregister, now)
		if _, err := p.config.Apply(ctx, &state.DeregisterJob{At: now.UnixNano(), Namespace: launch.Namespace, ID: launch.ID, Eval: &eval}); err != nil {
			return err
		}
		p.logger.Info("launch stopped: the next one is due", "job", launch.ID)
	}
	return nil
}

// hasActiveLaunch reports whether a launch of the job is unfinished. A stopped launch is finished
// once its tasks have exited.
func hasActiveLaunch(snapshot *state.Snapshot, job *cluster.Job) bool {
	for launch := range snapshot.Launched(job.Namespace, job.ID) {
		if launch.Status != cluster.JobStatusDead {
			return true
		}
		for alloc := range snapshot.AllocsByJob(launch.Namespace, launch.ID) {
			if alloc.Occupies() {
				return true
			}
		}
	}
	return false
}

// hasWaitingLaunch reports whether a launch of the job's current version runs nothing, because no node
// can take it. Further launches would pile up, and all start at once. A launch of an earlier version
// does not count, because the change may have removed the cause.
func hasWaitingLaunch(snapshot *state.Snapshot, job *cluster.Job) bool {
	for launch := range snapshot.Launched(job.Namespace, job.ID) {
		if launch.Status == cluster.JobStatusDead || launch.Stop || launch.CreateIndex < job.JobModifyIndex {
			continue
		}
		isBlocked := slices.ContainsFunc(slices.Collect(snapshot.EvalsByJob(launch.Namespace, launch.ID)),
			func(e *cluster.Evaluation) bool { return e.Status == cluster.EvalBlocked })
		if isBlocked && !slices.ContainsFunc(slices.Collect(snapshot.AllocsByJob(launch.Namespace, launch.ID)), (*cluster.Allocation).Occupies) {
			return true
		}
	}
	return false
}
