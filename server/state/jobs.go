// This file implements job registration, deregistration and purging.

package state

import (
	"bytes"
	"encoding/json"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// RegisterJob stores a job, which must be complete and valid. If its spec equals the stored one,
// ignoring server-set fields, only the evaluation is stored. Otherwise the job becomes the next
// version.
type RegisterJob struct {
	At        int64
	RequestID string
	Job       *cluster.Job
	Eval      *cluster.Evaluation // a pending evaluation, or nil; the state sets its JobModifyIndex
	// EnforceIndex requires the stored job to have JobModifyIndex, or not to exist if that is 0.
	EnforceIndex   bool
	JobModifyIndex uint64
	Source         *Submission // nil if the job was not submitted as text
}

// Submission is the source text of a job version, with the values of its variables. It includes
// values from the environment if the file declares them, because the text cannot be parsed without
// them. Variable values are therefore not secret.
type Submission struct {
	Source        string
	Format        string // hcl2 or json
	VariableFlags map[string]string
	Variables     string
}

// DeregisterJob stops a job, and with Purge deletes it. Its allocations stay until they are
// garbage-collected. A missing job is not an error, and stores no evaluation.
type DeregisterJob struct {
	At        int64
	RequestID string
	Namespace string
	ID        string
	Purge     bool
	Eval      *cluster.Evaluation
	// JobModifyIndex, unless it is 0, must match the stored job's.
	JobModifyIndex uint64

	hasModifyIndex bool // set during decoding if a JobModifyIndex follows
}

func (j *RegisterJob) kind() Kind        { return KindRegisterJob }
func (j *RegisterJob) at() int64         { return j.At }
func (j *DeregisterJob) at() int64       { return j.At }
func (j *RegisterJob) request() string   { return j.RequestID }
func (j *DeregisterJob) request() string { return j.RequestID }

// kind returns KindDeregisterExact if the command has an index check, which older servers would
// ignore.
func (j *DeregisterJob) kind() Kind {
	if j.JobModifyIndex > 0 {
		return KindDeregisterExact
	}
	return KindDeregisterJob
}

func (j *RegisterJob) apply(w *writer) (Result, error) {
	job := j.Job
	var old *cluster.Job
	if entry := w.job(job.Namespace, job.ID); entry != nil {
		old = entry.job
	}
	_, known := w.namespaces.Get(job.Namespace)
	if err := checkJobUpdate(known, old, job); err != nil {
		return Result{}, err
	}
	if err := j.checkModifyIndex(old); err != nil {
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
		w.addVersion(entry, job, j.Source)
		w.initSchedule(entry, old)
	}
	result.JobModifyIndex = entry.job.JobModifyIndex
	result.EvalID = w.evalForJob(j.Eval, entry.job)
	return result, nil
}

// Admits returns the error with which the state would reject the job, ignoring any index check, or
// nil.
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

// checkModifyIndex rejects a registration that expects a different version of the job.
func (j *RegisterJob) checkModifyIndex(old *cluster.Job) error {
	switch {
	case !j.EnforceIndex:
		return nil
	case old == nil && j.JobModifyIndex == 0:
		return nil
	case old == nil:
		return cluster.ErrorJobModified.Errorf(cluster.CodeConflict, "Enforcing job modify index %d: job does not exist", j.JobModifyIndex)
	case j.JobModifyIndex == 0:
		return cluster.ErrorJobModified.Errorf(cluster.CodeConflict, "Enforcing job modify index 0: job already exists")
	case j.JobModifyIndex != old.JobModifyIndex:
		return cluster.ErrorJobModified.Errorf(cluster.CodeConflict, "Enforcing job modify index %d: job exists with conflicting job modify index: %d",
			j.JobModifyIndex, old.JobModifyIndex)
	}
	return nil
}

// SameSpec reports whether two jobs are equal, ignoring server-set fields.
func SameSpec(a, b *cluster.Job) bool { return bytes.Equal(SpecJSON(a), SpecJSON(b)) }

// SpecJSON returns a job without its server-set fields.
func SpecJSON(j *cluster.Job) []byte {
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

// evalForJob stores the evaluation that accompanies a job change, if there is one.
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

// ChangedSince returns a CodeConflict error unless the job has the given JobModifyIndex.
func ChangedSince(job *cluster.Job, index uint64) error {
	if job.JobModifyIndex == index {
		return nil
	}
	return cluster.Errorf(cluster.CodeConflict, "Job %q was modified concurrently, so nothing was changed: review it and try again. (Its job modify index is %d, not %d.)", job.ID, job.JobModifyIndex, index)
}

func (j *DeregisterJob) apply(w *writer) (Result, error) {
	entry := w.job(j.Namespace, j.ID)
	if j.JobModifyIndex > 0 && entry != nil && entry.job != nil {
		if err := ChangedSince(entry.job, j.JobModifyIndex); err != nil {
			return Result{}, err
		}
	}
	if j.Purge && (entry == nil || !w.hasActiveAllocs(entry)) { // otherwise the claims are dropped with the last allocation
		w.dropClaimsOf(j.Namespace, j.ID)
	}
	if entry == nil || entry.job == nil {
		return Result{}, nil
	}
	entry = w.jobForWrite(j.Namespace, j.ID)
	if j.Purge {
		w.purgeJob(entry)
		return Result{JobModifyIndex: w.index, EvalID: w.evalForJob(j.Eval, nil)}, nil
	}
	if !entry.job.Stop {
		stopped := *entry.newest().spec
		stopped.Stop = true
		w.addVersion(entry, &stopped, entry.newest().source)
	}
	return Result{JobModifyIndex: entry.job.JobModifyIndex, EvalID: w.evalForJob(j.Eval, entry.job)}, nil
}

// purgeJob deletes a job. Its entry remains while related objects exist.
func (w *writer) purgeJob(entry *jobEntry) {
	w.touchParent(entry.job)
	w.removeLaunchToken(entry.job)
	w.recordChange(Change{Object: entry.job, Gone: true})
	entry.job, entry.launches, entry.scaling = nil, nil, nil
	w.markRemoved(Jobs)
	w.touchJob(entry, jobItself)
}

func (j *RegisterJob) encode(e *codec.Encoder) {
	e.Bytes(j.RequestID)
	encodeJob(e, j.Job)
	codec.EncodeOptional(e, j.Eval, encodeEval)
	e.Bool(j.EnforceIndex)
	e.Uint(j.JobModifyIndex)
	codec.EncodeOptional(e, j.Source, encodeSubmission)
}

func (j *RegisterJob) decode(d *codec.Decoder) {
	j.At = d.Base
	j.RequestID = string(d.Bytes())
	j.Job = decodeJob(d)
	j.Eval = codec.DecodeOptional(d, decodeEval)
	j.EnforceIndex = d.Bool()
	j.JobModifyIndex = d.Uint()
	j.Source = codec.DecodeOptional(d, decodeSubmission)
}

func encodeSubmission(e *codec.Encoder, s *Submission) {
	e.Bytes(s.Source)
	e.String(s.Format)
	codec.EncodeMap(e, s.VariableFlags, e.Bytes)
	e.Bytes(s.Variables)
}

func decodeSubmission(d *codec.Decoder, s *Submission) {
	s.Source = string(d.Bytes())
	s.Format = d.String()
	s.VariableFlags = codec.DecodeMap(d, func() string { return string(d.Bytes()) })
	s.Variables = string(d.Bytes())
}

func (j *DeregisterJob) encode(e *codec.Encoder) {
	e.Bytes(j.RequestID)
	e.String(j.Namespace)
	e.String(j.ID)
	e.Bool(j.Purge)
	codec.EncodeOptional(e, j.Eval, encodeEval)
	if j.JobModifyIndex > 0 {
		e.Uint(j.JobModifyIndex)
	}
}

func (j *DeregisterJob) decode(d *codec.Decoder) {
	j.At = d.Base
	j.RequestID = string(d.Bytes())
	j.Namespace = d.String()
	j.ID = d.String()
	j.Purge = d.Bool()
	j.Eval = codec.DecodeOptional(d, decodeEval)
	if j.hasModifyIndex {
		j.JobModifyIndex, j.hasModifyIndex = d.Uint(), false
	}
}

func (sn *Snapshot) saveJobs(s *saver) {
	for key, number := range sn.jobNumbers.All() {
		entry := sn.jobs.At(number)
		e := s.item(0)
		e.String(key.Namespace)
		e.String(key.ID)
		e.Bool(entry.job != nil)
		for _, index := range entry.changed {
			e.Uint(index)
		}
		if s.format >= 2 {
			codec.EncodeOptional(e, entry.launches, encodeLaunches)
		}
		if s.format >= 3 {
			codec.EncodeMap(e, entry.scaling, func(events []cluster.ScalingEvent) { encodeScalingEvents(e, events) })
		}
	}
}

func (l *loader) loadJob(d *codec.Decoder) {
	key := cluster.JobKey{Namespace: d.String(), ID: d.String()}
	present := d.Bool()
	if _, ok := l.w.jobOf[key]; ok || d.Err != nil {
		d.Fail("duplicate job %q", key.ID)
		return
	}
	entry := l.w.jobForWrite(key.Namespace, key.ID)
	for i := range entry.changed {
		entry.changed[i] = d.Uint()
	}
	if d.Version >= 2 {
		entry.launches = codec.DecodeOptional(d, decodeLaunches)
	}
	if d.Version >= 3 {
		entry.scaling = codec.DecodeMap(d, func() []cluster.ScalingEvent { return decodeScalingEvents(d) })
	}
	l.jobs, l.present = append(l.jobs, entry), append(l.present, present)
}
