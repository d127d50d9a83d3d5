// This file implements garbage collection of jobs, evaluations, allocations and deployments. It
// deletes only history: nodes, and the jobs that a project declares, stay until they are removed.

package planner

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/build/buildjob"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// How often garbage collection runs, and how long terminal objects are kept.
const (
	gcInterval      = 5 * time.Minute
	evalGCAge       = time.Hour
	deploymentGCAge = time.Hour
	jobGCAge        = 4 * time.Hour
	buildJobGCAge   = time.Minute    // only a CLI that was killed leaves one behind
	batchEvalGCAge  = 24 * time.Hour // a batch job's completed allocations record that its work is done
)

// runGC collects old terminal objects until ctx is done. It writes nothing if there are none.
func (p *Planner) runGC(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := p.collect(ctx, false); err != nil {
			return err
		}
		timeutil.Sleep(ctx, gcInterval)
	}
	return nil
}

// Collect garbage-collects all terminal objects, regardless of their age.
func (p *Planner) Collect(ctx context.Context) error { return p.collect(ctx, true) }

func (p *Planner) collect(ctx context.Context, all bool) error {
	if !all && p.config.Clock.IsBehind() {
		return nil
	}
	now := time.Now()
	reap := findGarbage(p.store.Snapshot(), all, func(t time.Time) time.Duration { return now.Sub(p.config.Clock.Correct(t)) })
	if len(reap.Allocs)+len(reap.Evals)+len(reap.Deployments)+len(reap.Jobs) == 0 {
		return nil
	}
	reap.At = now.UnixNano()
	result, err := p.config.Apply(ctx, reap)
	if err == nil {
		p.logger.Debug("garbage collected", "objects", result.Reaped)
	}
	return err
}

// findGarbage returns the command that deletes terminal objects that no remaining object
// references. The state would skip any others, so including them would write a useless entry on
// every run. all ignores the objects' ages.
func findGarbage(snapshot *state.Snapshot, all bool, ageOf func(time.Time) time.Duration) *state.GC {
	c := garbageSet{snapshot: snapshot, marked: map[cluster.ID]bool{}, serving: map[groupKey]*cluster.Allocation{},
		newest: map[cluster.JobKey]map[allocSlot]*cluster.Allocation{}, lastRuns: lastOneOffRuns(snapshot),
		isOld: func(nanos int64, age time.Duration) bool { return all || ageOf(time.Unix(0, nanos)) > age }}
	for job := range snapshot.Jobs(cluster.AllNamespaces, "") {
		if job.Status == cluster.JobStatusDead && (job.Stop || job.IsBatch()) && !c.isKeptByProject(job) &&
			(all || !isLastFailedLaunch(snapshot, job)) {
			c.markJob(job)
		}
	}
	for eval := range snapshot.Evals() {
		if eval.Done() && c.isOld(eval.ModifyTime, evalGCAgeOf(eval.Type)) {
			c.marked[eval.ID] = true
			c.markEvalAllocs(eval)
		}
	}
	for alloc := range snapshot.Allocs() { // those whose evaluation an operator has deleted
		if !alloc.Occupies() && c.isOld(alloc.ModifyTime, evalGCAgeOf(alloc.Job.Type)) && snapshot.Eval(alloc.EvalID) == nil && !c.isAllocNeeded(alloc) {
			c.marked[alloc.ID] = true
		}
	}
	for deployment := range snapshot.Deployments() {
		if !deployment.Active() && c.isOld(deployment.ModifyTime, deploymentGCAge) && !c.isDeploymentNeeded(deployment) {
			c.marked[deployment.ID] = true
		}
	}
	return c.command()
}

// isLastFailedLaunch reports whether a finished job is the last result of an active periodic job, and
// a failure. It is kept until the next result, or a nightly job's problem would end after a few hours.
func isLastFailedLaunch(snapshot *state.Snapshot, job *cluster.Job) bool {
	parent := snapshot.Job(job.Namespace, job.ParentID)
	if job.Stop || parent == nil || !parent.IsPeriodicActive() {
		return false
	}
	failed := false
	for a := range snapshot.AllocsByJob(job.Namespace, job.ID) {
		failed = failed || a.ClientStatus != cluster.ClientComplete && a.Details().NextAllocation.IsZero()
	}
	if !failed {
		return false
	}
	for other := range snapshot.Launched(parent.Namespace, parent.ID) {
		if other.Status == cluster.JobStatusDead && other.CreateIndex > job.CreateIndex {
			return false
		}
	}
	return true
}

// evalGCAgeOf returns how long the finished evaluations of a job type are kept.
func evalGCAgeOf(jobType string) time.Duration {
	if jobType == cluster.JobTypeBatch || jobType == cluster.JobTypeSysBatch {
		return batchEvalGCAge
	}
	return evalGCAge
}

// garbageSet holds the objects that findGarbage has marked so far.
type garbageSet struct {
	snapshot *state.Snapshot
	isOld    func(nanos int64, age time.Duration) bool
	marked   map[cluster.ID]bool // evaluations, allocations and deployments
	jobs     []cluster.JobKey
	serving  map[groupKey]*cluster.Allocation                     // caches lastServing
	newest   map[cluster.JobKey]map[allocSlot]*cluster.Allocation // caches newestInSlot
	lastRuns map[projectService]*cluster.Job
}

// markJob marks a dead job and all its related objects, if all of them have been terminal for long
// enough.
func (s *garbageSet) markJob(job *cluster.Job) {
	for range s.snapshot.Launched(job.Namespace, job.ID) {
		return // its launches still refer to it
	}
	last, ids := job.SubmitTime, []cluster.ID{}
	for eval := range s.snapshot.EvalsByJob(job.Namespace, job.ID) {
		if !eval.Done() {
			return
		}
		last, ids = max(last, eval.ModifyTime), append(ids, eval.ID)
	}
	for alloc := range s.snapshot.AllocsByJob(job.Namespace, job.ID) {
		if alloc.Occupies() {
			return
		}
		last, ids = max(last, alloc.ModifyTime), append(ids, alloc.ID)
	}
	for deployment := range s.snapshot.DeploymentsByJob(job.Namespace, job.ID) {
		if deployment.Active() {
			return
		}
		last, ids = max(last, deployment.ModifyTime), append(ids, deployment.ID)
	}
	age := jobGCAge
	if buildjob.IsBuild(job) {
		age = buildJobGCAge
	}
	if !s.isOld(last, age) {
		return
	}
	s.jobs = append(s.jobs, job.Key())
	for _, id := range ids {
		s.marked[id] = true
	}
}

// isDeploymentNeeded reports whether the deployment records the outcome of the job's current
// version. Without it, a failed version would be deployed again.
func (s *garbageSet) isDeploymentNeeded(d *cluster.Deployment) bool {
	job := s.snapshot.Job(d.Namespace, d.JobID)
	if job == nil || job.Stop || job.CreateIndex != d.JobCreateIndex {
		return false
	}
	// After scaling, the newest deployment is needed until a plan has carried it over.
	return job.Version == d.JobVersion || s.snapshot.LatestDeployment(d.Namespace, d.JobID) == d && s.hasPendingEval(job)
}

// hasPendingEval reports whether an evaluation of the job is pending.
func (s *garbageSet) hasPendingEval(job *cluster.Job) bool {
	for eval := range s.snapshot.EvalsByJob(job.Namespace, job.ID) {
		if eval.Status == cluster.EvalPending {
			return true
		}
	}
	return false
}

// markEvalAllocs marks those allocations of a terminal evaluation that have been terminal for long
// enough and are no longer needed.
func (s *garbageSet) markEvalAllocs(eval *cluster.Evaluation) {
	for alloc := range s.snapshot.AllocsByEval(eval.ID) {
		if !alloc.Occupies() && s.isOld(alloc.ModifyTime, evalGCAge) && !s.isAllocNeeded(alloc) {
			s.marked[alloc.ID] = true
		}
	}
}

// isAllocNeeded reports whether a terminal allocation is still needed. A completed batch
// allocation keeps its work from running again. The last allocation at an index of a service
// determines whether, when and how it is replaced: a lost one may still be running on its node. A
// project also needs the latest result of each container.
func (s *garbageSet) isAllocNeeded(a *cluster.Allocation) bool {
	job := s.snapshot.Job(a.Namespace(), a.JobID())
	if job == nil || job.CreateIndex != a.Job.CreateIndex {
		return false
	}
	if job.Stop { // a stopped service shows how its containers exited
		return s.isKeptByProject(job) && isInGroup(job, a) && s.newestInSlot(job, a) == a
	}
	if job.IsBatch() && s.isKeptByProject(job) && s.newestInSlot(job, a).Job.Version > a.Job.Version {
		return false // the result of an earlier run
	}
	evicted := a.DesiredStatus == cluster.DesiredEvict && !job.IsSystem() // it explains why its index is empty
	if job.IsBatch() {
		return !a.ServerTerminal() || evicted && a.Details().NextAllocation.IsZero()
	}
	if a.Job.Version == job.Version && a.RanToCompletion() || s.lastServing(job, a.TaskGroup) == a {
		return true
	}
	group, lost := job.Group(a.TaskGroup), a.ClientStatus == cluster.ClientLost
	switch {
	case group == nil || !a.Details().NextAllocation.IsZero() || a.Role.Beside() || a.ServerTerminal() && !lost && !evicted:
		return false
	case job.IsSystem():
		return !lost // a lost one went down with its node, which starts over
	}
	return int(a.Index) < group.Count
}

// lastServing returns the allocation whose version a scale-up of the group places while the job's
// deployment is unfinished or failed, or nil.
func (s *garbageSet) lastServing(job *cluster.Job, group string) *cluster.Allocation {
	d := s.snapshot.LatestDeployment(job.Namespace, job.ID)
	if d == nil || !s.isDeploymentNeeded(d) || !d.Active() && d.Status != cluster.DeploymentFailed {
		return nil
	}
	key := groupKey{job.Key(), group}
	last, known := s.serving[key]
	if !known {
		last = scheduler.LastServing(d, job, slices.Collect(s.snapshot.AllocsByJob(job.Namespace, job.ID)), group)
		s.serving[key] = last
	}
	return last
}

// command returns the command that deletes the marked objects that no remaining object references.
func (s *garbageSet) command() *state.GC {
	reap := &state.GC{Jobs: s.jobs}
	held := map[cluster.ID]bool{} // evaluations and deployments
	if len(s.marked) == 0 {
		return reap // saves a scan of all allocations
	}
	for alloc := range s.snapshot.Allocs() {
		if s.marked[alloc.ID] {
			reap.Allocs = append(reap.Allocs, alloc.ID)
			continue
		}
		held[alloc.EvalID], held[alloc.DeploymentID] = true, true
		held[alloc.Details().FollowupEvalID] = true
	}
	for eval := range s.snapshot.Evals() {
		if s.marked[eval.ID] && !held[eval.ID] {
			reap.Evals = append(reap.Evals, eval.ID)
		}
	}
	for deployment := range s.snapshot.Deployments() {
		if s.marked[deployment.ID] && !held[deployment.ID] {
			reap.Deployments = append(reap.Deployments, deployment.ID)
		}
	}
	return reap
}
