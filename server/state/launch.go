// This file stores the launches (child jobs) of periodic and parameterized jobs.

package state

import (
	"iter"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// LaunchJob launches a periodic or parameterized job. It atomically stores the child job and the
// parent's launch history. It fails with CodeConflict if the parent has changed since the proposer
// read it. An existing launch with the same idempotency token or slot is left unchanged. A leader
// that does not know whether its command was committed can therefore repeat it, and a second leader
// can only be rejected.
type LaunchJob struct {
	At          int64
	RequestID   string
	Namespace   string
	ParentID    string
	CreateIndex uint64              // of the parent
	Job         *cluster.Job        // the child job; nil skips the slot
	Eval        *cluster.Evaluation // a pending evaluation, or nil; the state sets its JobModifyIndex
	// Launches is the parent's new launch history, whose Index must match the stored one. nil keeps it.
	Launches *cluster.Launches
}

func (j *LaunchJob) kind() Kind      { return KindLaunchJob }
func (j *LaunchJob) at() int64       { return j.At }
func (j *LaunchJob) request() string { return j.RequestID }

func (j *LaunchJob) apply(w *writer) (Result, error) {
	parent := w.job(j.Namespace, j.ParentID)
	if parent == nil || parent.job == nil || parent.job.Stop || parent.job.CreateIndex != j.CreateIndex {
		return Result{}, cluster.Errorf(cluster.CodeConflict, "launch job %q: it was stopped or replaced concurrently", j.ParentID)
	}
	if j.Launches != nil && (parent.launches == nil || parent.launches.Index != j.Launches.Index) {
		return Result{}, cluster.Errorf(cluster.CodeConflict, "launch job %q: it was launched concurrently", j.ParentID)
	}
	result, err := w.storeLaunch(j)
	if err != nil || j.Launches == nil {
		return result, err
	}
	next := *j.Launches
	next.Index = w.index
	parent = w.jobForWrite(j.Namespace, j.ParentID)
	parent.launches = &next
	w.markChanged(Jobs)
	w.touchJob(parent, jobItself)
	return result, nil
}

// storeLaunch stores the command's child job, if it has one that does not exist yet.
func (w *writer) storeLaunch(c *LaunchJob) (Result, error) {
	if c.Job == nil {
		return Result{}, nil
	}
	if c.Job.Namespace != c.Namespace || c.Job.ParentID != c.ParentID || !strings.HasPrefix(c.Job.ID, c.ParentID+"/") {
		return Result{}, cluster.Errorf(cluster.CodeRejected, "launch job %q: job %q is not one of its child jobs", c.ParentID, c.Job.ID)
	}
	if launch := w.findLaunchByToken(c.Job); launch != nil {
		return Result{LaunchID: launch.ID, JobModifyIndex: launch.JobModifyIndex}, nil
	}
	if entry := w.job(c.Namespace, c.Job.ID); entry != nil && entry.job != nil {
		if c.Launches == nil {
			return Result{}, cluster.Errorf(cluster.CodeConflict, "launch job %q: job %q already exists: try again", c.ParentID, c.Job.ID)
		}
		return Result{LaunchID: c.Job.ID, JobModifyIndex: entry.job.JobModifyIndex}, nil
	}
	if err := w.checkRules(nil, c.Job); err != nil {
		return Result{}, err
	}
	entry := w.jobForWrite(c.Namespace, c.Job.ID)
	w.addVersion(entry, c.Job, nil)
	w.initSchedule(entry, nil)
	return Result{LaunchID: c.Job.ID, JobModifyIndex: w.index, NewVersion: true, EvalID: w.evalForJob(c.Eval, entry.job)}, nil
}

// launchToken is a dispatch idempotency token, scoped to the parent job.
type launchToken struct {
	parent cluster.JobKey
	token  string
}

func tokenOf(launch *cluster.Job) launchToken {
	return launchToken{cluster.JobKey{Namespace: launch.Namespace, ID: launch.ParentID}, launch.DispatchIdempotencyToken}
}

// findLaunchByToken returns the existing launch with the same idempotency token, or nil.
func (w *writer) findLaunchByToken(launch *cluster.Job) *cluster.Job {
	if launch.DispatchIdempotencyToken == "" {
		return nil
	}
	entry := w.job(launch.Namespace, w.launchOf[tokenOf(launch)])
	if entry == nil || entry.job == nil || tokenOf(entry.job) != tokenOf(launch) {
		return nil
	}
	return entry.job
}

// indexLaunchToken indexes a stored job by its idempotency token.
func (w *writer) indexLaunchToken(job *cluster.Job) {
	if job.DispatchIdempotencyToken != "" {
		w.launchOf[tokenOf(job)] = job.ID
	}
}

// removeLaunchToken removes a deleted job's token from the index.
func (w *writer) removeLaunchToken(job *cluster.Job) {
	if w.launchOf[tokenOf(job)] == job.ID {
		delete(w.launchOf, tokenOf(job))
	}
}

// initSchedule records the start of a newly registered job's schedule, unless the previous version
// had the same schedule.
func (w *writer) initSchedule(entry *jobEntry, old *cluster.Job) {
	switch job := entry.job; {
	case !job.IsPeriodic():
		entry.launches = nil
	case old == nil || old.Stop || entry.launches == nil || !sameSchedule(old.Periodic, job.Periodic):
		next := *entry.launches.Begin(w.at)
		next.Index = w.index
		entry.launches = &next
	}
}

// carryOverLaunches copies the launch history of jobs that exist in both states, so that past
// launches do not run again.
func (w *writer) carryOverLaunches(from *writer) {
	for key, number := range from.jobNumbers.All() {
		known, entry := from.jobs.At(number), w.job(key.Namespace, key.ID)
		if known.job == nil || known.launches == nil || entry == nil || entry.job == nil || entry.launches == nil ||
			entry.job.CreateIndex != known.job.CreateIndex || !sameSchedule(entry.job.Periodic, known.job.Periodic) {
			continue
		}
		w.jobForWrite(key.Namespace, key.ID).launches = known.launches
	}
}

// sameSchedule reports whether two periodic blocks launch a job at the same times.
func sameSchedule(a, b *cluster.PeriodicConfig) bool {
	if a == nil || b == nil {
		return a == b
	}
	same := a.Enabled == b.Enabled && a.Spec == b.Spec && a.TimeZone == b.TimeZone && len(a.Specs) == len(b.Specs)
	for i := 0; same && i < len(a.Specs); i++ {
		same = a.Specs[i] == b.Specs[i]
	}
	return same
}

// checkSameTemplateKind rejects an update that changes whether a job is periodic or parameterized,
// because its related objects would change their meaning.
func checkSameTemplateKind(old, next *cluster.Job) error {
	for _, rule := range []struct {
		what          string
		previous, now bool
	}{
		{"periodic", old.IsPeriodic(), next.IsPeriodic()},
		{"parameterized", old.IsParameterized(), next.IsParameterized()},
	} {
		if rule.previous == rule.now {
			continue
		}
		from, to := "non-"+rule.what, rule.what
		if rule.previous {
			from, to = to, from
		}
		return cluster.Errorf(cluster.CodeRejected, "cannot update %s job to being %s: stop and purge it first, or give the new one another ID", from, to)
	}
	return nil
}

// touchParent records a change of a child job on its parent, to wake blocking queries for the
// parent's summary.
func (w *writer) touchParent(j *cluster.Job) {
	if j.ParentID == "" {
		return
	}
	if parent := w.job(j.Namespace, j.ParentID); parent != nil && parent.job != nil {
		w.touchJob(w.jobForWrite(j.Namespace, j.ParentID), jobItself)
	}
}

// indexPeriodic maintains the index of jobs that are launched on a schedule.
func (w *writer) indexPeriodic(number uint32, entry *jobEntry) {
	if entry.job != nil && entry.job.IsPeriodicActive() && entry.launches != nil {
		w.periodic.Set(entry.key, number)
	} else if _, listed := w.periodic.Get(entry.key); listed {
		w.periodic.Delete(entry.key)
	}
}

// childJobs iterates over the existing launches of a job, by ID.
func (d *stateData) childJobs(namespace, id string) iter.Seq[*cluster.Job] {
	prefix := id + "/"
	return func(yield func(*cluster.Job) bool) {
		for key, number := range d.jobNumbers.From(cluster.JobKey{Namespace: namespace, ID: prefix}) {
			if key.Namespace != namespace || !strings.HasPrefix(key.ID, prefix) {
				return
			}
			if job := d.jobs.At(number).job; job != nil && job.ParentID == id && !yield(job) {
				return
			}
		}
	}
}

// Launched iterates over the existing launches of a periodic or parameterized job, by ID.
func (sn *Snapshot) Launched(namespace, id string) iter.Seq[*cluster.Job] {
	return sn.stateData.childJobs(namespace, id)
}

// Launches returns the launch history of a periodic job, or nil for other jobs.
func (sn *Snapshot) Launches(namespace, id string) *cluster.Launches {
	if entry := sn.job(namespace, id); entry != nil && entry.job != nil {
		return entry.launches
	}
	return nil
}

// PeriodicJobs iterates over the jobs that are launched on a schedule, by namespace and ID, with their
// launch history.
func (sn *Snapshot) PeriodicJobs() iter.Seq2[*cluster.Job, *cluster.Launches] {
	return func(yield func(*cluster.Job, *cluster.Launches) bool) {
		for _, number := range sn.periodic.All() {
			if entry := sn.jobs.At(number); !yield(entry.job, entry.launches) {
				return
			}
		}
	}
}

func (j *LaunchJob) encode(e *codec.Encoder) {
	e.Bytes(j.RequestID)
	e.String(j.Namespace)
	e.String(j.ParentID)
	e.Uint(j.CreateIndex)
	e.Bool(j.Job != nil)
	if j.Job != nil {
		encodeJob(e, j.Job)
	}
	codec.EncodeOptional(e, j.Eval, encodeEval)
	codec.EncodeOptional(e, j.Launches, encodeLaunches)
}

func (j *LaunchJob) decode(d *codec.Decoder) {
	j.At = d.Base
	j.RequestID = string(d.Bytes())
	j.Namespace = d.String()
	j.ParentID = d.String()
	j.CreateIndex = d.Uint()
	if d.Bool() {
		j.Job = decodeJob(d)
	}
	j.Eval = codec.DecodeOptional(d, decodeEval)
	j.Launches = codec.DecodeOptional(d, decodeLaunches)
}

func encodeLaunches(e *codec.Encoder, l *cluster.Launches) { e.JSON(l) }
func decodeLaunches(d *codec.Decoder, l *cluster.Launches) { d.JSON(l) }
