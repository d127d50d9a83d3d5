package state

import (
	"bytes"
	"encoding/json"

	"github.com/cluster/cluster/cluster"
)

// RegisterJob stores a job, complete and valid. Where it says the same as the stored one (but for what the servers
// write), nothing but the evaluation is stored; else it becomes the next version.
type RegisterJob struct {
	At             int64
	RequestID      string
	Job            *cluster.Job
	Eval           *cluster.Evaluation // pending; nil for none. The state fills in JobModifyIndex
	EnforceIndex   bool                // refuse unless the stored job's JobModifyIndex is this one, 0: unless there is none
	JobModifyIndex uint64
	Source         *Submission // nil when the job did not come as text
}

// Submission is the text that a version of a job was submitted as, with the values of its variables: those of the
// environment too where the file declares them, as the text could not be read again without. So values of variables are
// no secrets.
type Submission struct {
	Source        string
	Format        string // hcl2 or json
	VariableFlags map[string]string
	Variables     string
}

// DeregisterJob stops a job, and with Purge forgets it; its allocations stay until they are reaped. A job that is
// not there is no error, and then there is no evaluation either.
type DeregisterJob struct {
	At        int64
	RequestID string
	Namespace string
	ID        string
	Purge     bool
	Eval      *cluster.Evaluation
	// JobModifyIndex refuses it unless that is the stored job's; 0: whatever that is.
	JobModifyIndex uint64

	hasModifyIndex bool // it is being read, and has a JobModifyIndex
}

func (c *RegisterJob) kind() Kind        { return KindRegisterJob }
func (c *RegisterJob) at() int64         { return c.At }
func (c *DeregisterJob) at() int64       { return c.At }
func (c *RegisterJob) request() string   { return c.RequestID }
func (c *DeregisterJob) request() string { return c.RequestID }

// kind is KindDeregisterExact for a command that older servers would carry out whatever the job has become.
func (c *DeregisterJob) kind() Kind {
	if c.JobModifyIndex > 0 {
		return KindDeregisterExact
	}
	return KindDeregisterJob
}

func (c *RegisterJob) apply(w *writer) (Result, error) {
	job := c.Job
	var old *cluster.Job
	if entry := w.job(job.Namespace, job.ID); entry != nil {
		old = entry.job
	}
	_, known := w.namespaces.get(job.Namespace)
	if err := checkJobUpdate(known, old, job); err != nil {
		return Result{}, err
	}
	if err := c.checkModifyIndex(old); err != nil {
		return Result{}, err
	}
	result := Result{NewVersion: old == nil || !SameSpec(old, job)}
	if result.NewVersion {
		if err := w.checkRules(w.job(job.Namespace, job.ID), job); err != nil {
			return Result{}, err
		}
	}
	entry := w.jobForWrite(job.Namespace, job.ID)
	if result.NewVersion {
		w.addVersion(entry, job, c.Source)
		w.initSchedule(entry, old)
	}
	result.JobModifyIndex = entry.job.JobModifyIndex
	result.EvalID = w.evalForJob(c.Eval, entry.job)
	return result, nil
}

// Admits is the error with which the state refuses the job whatever its author expects of the one that is there, nil if it does not.
func (sn *Snapshot) Admits(job *cluster.Job) error {
	old := sn.Job(job.Namespace, job.ID)
	if err := checkJobUpdate(sn.Namespace(job.Namespace) != nil, old, job); err != nil {
		return err
	}
	if old != nil && SameSpec(old, job) {
		return nil
	}
	return sn.checkAdmission(sn.job(job.Namespace, job.ID), job)
}

func checkJobUpdate(known bool, old, job *cluster.Job) error {
	switch {
	case !known:
		return cluster.Errorf(cluster.CodeRejected, "job %q is in nonexistent namespace %q", job.ID, job.Namespace)
	case old != nil && old.Type != job.Type:
		return cluster.Errorf(cluster.CodeRejected, "cannot update job from type %q to %q", old.Type, job.Type)
	case old != nil:
		return checkSameTemplateKind(old, job)
	}
	return nil
}

// checkModifyIndex refuses a registration that was made for another state of the job.
func (c *RegisterJob) checkModifyIndex(old *cluster.Job) error {
	switch {
	case !c.EnforceIndex:
		return nil
	case old == nil && c.JobModifyIndex == 0:
		return nil
	case old == nil:
		return cluster.Errorf(cluster.CodeConflict, "Enforcing job modify index %d: job does not exist", c.JobModifyIndex)
	case c.JobModifyIndex == 0:
		return cluster.Errorf(cluster.CodeConflict, "Enforcing job modify index 0: job already exists")
	case c.JobModifyIndex != old.JobModifyIndex:
		return cluster.Errorf(cluster.CodeConflict, "Enforcing job modify index %d: job exists with conflicting job modify index: %d",
			c.JobModifyIndex, old.JobModifyIndex)
	}
	return nil
}

// SameSpec reports whether two jobs say the same, but for what the servers write.
func SameSpec(a, b *cluster.Job) bool { return bytes.Equal(specJSON(a), specJSON(b)) }

func specJSON(j *cluster.Job) []byte {
	text, err := json.Marshal((*plainJob)(j.Spec()))
	if err != nil {
		panic("state: cannot re-encode a job that was decoded from JSON: " + err.Error())
	}
	return text
}

// addVersion makes the job the entry's newest version.
func (w *writer) addVersion(entry *jobEntry, job *cluster.Job, source *Submission) {
	spec := *job
	spec.Status, spec.StatusDescription, spec.Stable, spec.VersionTag = "", "", false, nil
	spec.Version, spec.CreateIndex = 0, w.index
	if entry.job != nil {
		spec.Version, spec.CreateIndex = entry.job.Version+1, entry.job.CreateIndex
	}
	spec.SubmitTime = w.at
	spec.ModifyIndex, spec.JobModifyIndex = w.index, w.index
	live := spec
	if entry.job != nil {
		live.Status = entry.job.Status
	} else {
		live.Status = cluster.JobStatusPending
	}
	entry.job = &live
	entry.versions = append(entry.versions, jobVersionEntry{spec: &spec, job: &live, source: source})
	w.specOf[&spec] = w.jobOf[entry.key]
	w.indexLaunchToken(&live)
	w.recordChange(Change{Object: &live})
	w.markChanged(Jobs)
	w.touchJob(entry, jobItself)
	w.touchParent(&live)
}

// evalForJob stores the evaluation that a change of a job comes with, if there is one.
func (w *writer) evalForJob(eval *cluster.Evaluation, job *cluster.Job) cluster.ID {
	if eval == nil {
		return cluster.ID{}
	}
	next := *eval
	if job != nil {
		next.JobModifyIndex = job.JobModifyIndex
	}
	w.putEval(&next)
	return next.ID
}

// ChangedSince is nil if the job is as it was at that JobModifyIndex, and else a CodeConflict.
func ChangedSince(job *cluster.Job, index uint64) error {
	if job.JobModifyIndex == index {
		return nil
	}
	return cluster.Errorf(cluster.CodeConflict, "Job %q was modified concurrently, so nothing was changed: review it and try again. (Its job modify index is %d, not %d.)", job.ID, job.JobModifyIndex, index)
}

func (c *DeregisterJob) apply(w *writer) (Result, error) {
	entry := w.job(c.Namespace, c.ID)
	if c.JobModifyIndex > 0 && entry != nil && entry.job != nil {
		if err := ChangedSince(entry.job, c.JobModifyIndex); err != nil {
			return Result{}, err
		}
	}
	if c.Purge && (entry == nil || !w.hasActiveAllocs(entry)) { // else they go with the last instance
		w.dropClaimsOf(c.Namespace, c.ID)
	}
	if entry == nil || entry.job == nil {
		return Result{}, nil
	}
	entry = w.jobForWrite(c.Namespace, c.ID)
	if c.Purge {
		w.purgeJob(entry)
		return Result{JobModifyIndex: w.index, EvalID: w.evalForJob(c.Eval, nil)}, nil
	}
	if !entry.job.Stop {
		stopped := *entry.newest().spec
		stopped.Stop = true
		w.addVersion(entry, &stopped, entry.newest().source)
	}
	return Result{JobModifyIndex: entry.job.JobModifyIndex, EvalID: w.evalForJob(c.Eval, entry.job)}, nil
}

// purgeJob forgets a job. What hangs on it keeps its entry alive.
func (w *writer) purgeJob(entry *jobEntry) {
	w.touchParent(entry.job)
	w.removeLaunchToken(entry.job)
	w.recordChange(Change{Object: entry.job, Gone: true})
	entry.job, entry.launches, entry.scaling = nil, nil, nil
	w.markRemoved(Jobs)
	w.touchJob(entry, jobItself)
}

func (c *RegisterJob) encode(e *encoder) {
	e.bytes(c.RequestID)
	encodeJob(e, c.Job)
	encodeOptional(e, c.Eval, encodeEval)
	e.bool(c.EnforceIndex)
	e.uint(c.JobModifyIndex)
	encodeOptional(e, c.Source, encodeSubmission)
}

func (c *RegisterJob) decode(d *decoder) {
	c.At = d.base
	c.RequestID = string(d.bytes())
	c.Job = decodeJob(d)
	c.Eval = decodeOptional(d, decodeEval)
	c.EnforceIndex = d.bool()
	c.JobModifyIndex = d.uint()
	c.Source = decodeOptional(d, decodeSubmission)
}

func encodeSubmission(e *encoder, s *Submission) {
	e.bytes(s.Source)
	e.string(s.Format)
	encodeMap(e, s.VariableFlags, e.bytes)
	e.bytes(s.Variables)
}

func decodeSubmission(d *decoder, s *Submission) {
	s.Source = string(d.bytes())
	s.Format = d.string()
	s.VariableFlags = decodeMap(d, func() string { return string(d.bytes()) })
	s.Variables = string(d.bytes())
}

func (c *DeregisterJob) encode(e *encoder) {
	e.bytes(c.RequestID)
	e.string(c.Namespace)
	e.string(c.ID)
	e.bool(c.Purge)
	encodeOptional(e, c.Eval, encodeEval)
	if c.JobModifyIndex > 0 {
		e.uint(c.JobModifyIndex)
	}
}

func (c *DeregisterJob) decode(d *decoder) {
	c.At = d.base
	c.RequestID = string(d.bytes())
	c.Namespace = d.string()
	c.ID = d.string()
	c.Purge = d.bool()
	c.Eval = decodeOptional(d, decodeEval)
	if c.hasModifyIndex {
		c.JobModifyIndex, c.hasModifyIndex = d.uint(), false
	}
}

func (sn *Snapshot) saveJobs(s *saver) {
	for key, number := range sn.jobNumbers.all() {
		entry := sn.jobs.at(number)
		e := s.item(0)
		e.string(key.Namespace)
		e.string(key.ID)
		e.bool(entry.job != nil)
		for _, index := range entry.changed {
			e.uint(index)
		}
		if s.format >= 2 {
			encodeOptional(e, entry.launches, encodeLaunches)
		}
		if s.format >= 3 {
			encodeMap(e, entry.scaling, func(events []cluster.ScalingEvent) { encodeScalingEvents(e, events) })
		}
	}
}

func (l *loader) loadJob(d *decoder) {
	key := cluster.JobKey{Namespace: d.string(), ID: d.string()}
	present := d.bool()
	if _, ok := l.w.jobOf[key]; ok || d.err != nil {
		d.fail("duplicate job %q", key.ID)
		return
	}
	entry := l.w.jobForWrite(key.Namespace, key.ID)
	for i := range entry.changed {
		entry.changed[i] = d.uint()
	}
	if d.version >= 2 {
		entry.launches = decodeOptional(d, decodeLaunches)
	}
	if d.version >= 3 {
		entry.scaling = decodeMap(d, func() []cluster.ScalingEvent { return decodeScalingEvents(d) })
	}
	l.jobs, l.present = append(l.jobs, entry), append(l.present, present)
}
