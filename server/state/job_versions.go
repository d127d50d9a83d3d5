// This file implements job versions: scaling, tags, stability and retention.

package state

import (
	"crypto/sha256"
	"maps"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// DefaultTrackedVersions is the number of job versions to keep if MetaTrackedVersions is not set.
const DefaultTrackedVersions = 6

// MetaTrackedVersions is the meta key for the number of job versions to keep, besides tagged ones
// and those that an allocation runs or ran. The value is a decimal number of at least 1, and the
// state store itself reads it. It applies to a job at its next change. It is replicated because
// servers with different limits would delete different versions.
const MetaTrackedVersions = metakey.TrackedVersions

// JobVersion identifies one version of a job.
type JobVersion struct {
	Namespace   string
	ID          string
	CreateIndex uint64
	Version     uint64
}

// ScaleJob sets the count of a task group, as a new job version, and records a scaling event.
// Without a new count it only records the event.
type ScaleJob struct {
	At             int64
	RequestID      string
	Namespace      string
	ID             string
	Group          string
	JobModifyIndex uint64 // fail with CodeConflict unless the job has this index
	// Event holds the new Count. The state sets Time, PreviousCount, EvalID and CreateIndex.
	Event cluster.ScalingEvent
	Eval  *cluster.Evaluation // may be nil
}

// MarkVersion sets the stability or tag of a job version. It does not affect running allocations.
type MarkVersion struct {
	At        int64
	RequestID string
	Version   JobVersion
	Stable    *bool                  // nil keeps the current value
	Tag       *cluster.JobVersionTag // tag to set, which no other version may have, or nil; the state sets TaggedTime
	Untag     bool                   // remove the current tag
}

func (j *ScaleJob) kind() Kind         { return KindScaleJob }
func (m *MarkVersion) kind() Kind      { return KindMarkVersion }
func (j *ScaleJob) at() int64          { return j.At }
func (m *MarkVersion) at() int64       { return m.At }
func (j *ScaleJob) request() string    { return j.RequestID }
func (m *MarkVersion) request() string { return m.RequestID }

func (j *ScaleJob) apply(w *writer) (Result, error) {
	entry := w.job(j.Namespace, j.ID)
	if entry == nil || entry.job == nil {
		return Result{}, cluster.Errorf(cluster.CodeNotFound, "job not found")
	}
	if entry.job.JobModifyIndex != j.JobModifyIndex {
		return Result{}, cluster.Errorf(cluster.CodeConflict, "scale job %q: it was modified concurrently", j.ID)
	}
	group := entry.job.Group(j.Group)
	if group == nil {
		return Result{}, cluster.Errorf(cluster.CodeInvalid, "scale job %q: group %q not found", j.ID, j.Group)
	}
	event := j.Event
	event.Time, event.PreviousCount, event.CreateIndex, event.EvalID = w.at, int64(group.Count), w.index, nil
	result := Result{NewVersion: event.Count != nil && int64(group.Count) != *event.Count}
	if result.NewVersion {
		last := entry.newest()
		next := *last.spec
		next.TaskGroups = slices.Clone(next.TaskGroups)
		next.Group(j.Group).Count = int(*event.Count)
		if next.Group(j.Group).Count > group.Count {
			if err := w.checkRules(entry, &next); err != nil {
				return Result{}, err
			}
		}
		w.addVersion(w.jobForWrite(j.Namespace, j.ID), &next, last.source)
	}
	entry = w.jobForWrite(j.Namespace, j.ID)
	result.JobModifyIndex = entry.job.JobModifyIndex
	if result.EvalID = w.evalForJob(j.Eval, entry.job); j.Eval != nil {
		event.EvalID = &result.EvalID
	}
	w.addScalingEvent(w.jobForWrite(j.Namespace, j.ID), j.Group, event)
	return result, nil
}

// addScalingEvent prepends an event to a group's scaling events.
func (w *writer) addScalingEvent(entry *jobEntry, group string, event cluster.ScalingEvent) {
	events := append([]cluster.ScalingEvent{event}, entry.scaling[group]...)
	entry.scaling = maps.Clone(entry.scaling)
	if entry.scaling == nil {
		entry.scaling = make(map[string][]cluster.ScalingEvent)
	}
	entry.scaling[group] = slices.Clip(events[:min(len(events), cluster.KeptScalingEvents)])
	w.touchJob(entry, jobItself)
}

func (m *MarkVersion) apply(w *writer) (Result, error) {
	entry := w.job(m.Version.Namespace, m.Version.ID)
	if entry == nil || entry.job == nil || entry.version(m.Version.CreateIndex, m.Version.Version) == nil {
		return Result{}, cluster.Errorf(cluster.CodeNotFound, "job %q in namespace %q at version %d not found",
			m.Version.ID, m.Version.Namespace, m.Version.Version)
	}
	if m.Tag != nil {
		for i := range entry.versions {
			other := entry.versions[i].job
			if tag := other.VersionTag; tag != nil && tag.Name == m.Tag.Name && other.Version != m.Version.Version && other.CreateIndex == m.Version.CreateIndex {
				return Result{}, cluster.Errorf(cluster.CodeRejected, "tag version %d of job %q: version %d is already tagged %q: unset that tag, or choose another name",
					m.Version.Version, m.Version.ID, other.Version, m.Tag.Name)
			}
		}
	}
	w.changeVersion(w.jobForWrite(m.Version.Namespace, m.Version.ID), m.Version, func(j *cluster.Job) {
		if m.Stable != nil {
			j.Stable = *m.Stable
		}
		if m.Untag {
			j.VersionTag = nil
		}
		if m.Tag != nil {
			tag := *m.Tag
			tag.TaggedTime = w.at
			j.VersionTag = &tag
		}
	})
	return Result{}, nil
}

// markStable marks a job version as stable, if it is still retained.
func (w *writer) markStable(v JobVersion) {
	entry := w.job(v.Namespace, v.ID)
	if entry == nil || entry.job == nil || entry.version(v.CreateIndex, v.Version) == nil {
		return
	}
	w.changeVersion(w.jobForWrite(v.Namespace, v.ID), v, func(j *cluster.Job) { j.Stable = true })
}

// changeVersion edits a copy of an existing version. The spec that allocations share is unchanged.
func (w *writer) changeVersion(entry *jobEntry, of JobVersion, edit func(*cluster.Job)) {
	v := entry.version(of.CreateIndex, of.Version)
	if v.job == entry.job {
		w.changeJob(entry, edit)
		return
	}
	next := *v.job
	edit(&next)
	next.ModifyIndex = w.index
	v.job = &next
	w.markChanged(Jobs)
	w.touchJob(entry, jobItself)
}

// dropVersions deletes the versions that are not tagged, recent or used by an allocation. The
// newest stable version counts as recent regardless of its age, so that the job can be reverted to
// it.
func (w *writer) dropVersions(entry *jobEntry) {
	if len(entry.versions) == 0 || len(entry.versions) == 1 && entry.job != nil && entry.versions[0].job == entry.job {
		return
	}
	keep := w.trackedVersionSet(entry)
	kept := entry.versions[:0]
	for i, v := range entry.versions {
		if v.allocs > 0 || keep[i] {
			kept = append(kept, v)
			continue
		}
		delete(w.specOf, v.spec)
	}
	clear(entry.versions[len(kept):])
	entry.versions = kept
}

// trackedVersionSet returns the indexes of the versions that are retained for users.
func (w *writer) trackedVersionSet(entry *jobEntry) map[int]bool {
	keep, remaining, stable := make(map[int]bool), w.trackedVersions, -1
	oldest := -1 // oldest version retained for being recent, other than the current one
	for i := len(entry.versions) - 1; i >= 0; i-- {
		v := &entry.versions[i]
		switch {
		case entry.job == nil || v.spec.CreateIndex != entry.job.CreateIndex:
		case v.job == entry.job:
			keep[i] = true
			if v.job.VersionTag == nil {
				remaining--
			}
		case v.job.VersionTag != nil:
			keep[i] = true
		case w.differsOnlyInCounts(entry, i):
		case remaining > 0:
			keep[i], oldest = true, i
			remaining--
		}
		if v.job.Stable && stable < 0 && entry.job != nil && v.spec.CreateIndex == entry.job.CreateIndex {
			stable = i
		}
	}
	switch {
	case stable < 0 || keep[stable]:
	case remaining > 0:
		keep[stable] = true
	case oldest >= 0:
		delete(keep, oldest)
		keep[stable] = true
	}
	return keep
}

// differsOnlyInCounts reports whether the version after index i differs only in group counts. With
// autoscaling, such versions would soon displace all others. It returns false until autoscaling has
// been configured, to match the first release, whose servers may still be in the cluster.
func (w *writer) differsOnlyInCounts(entry *jobEntry, i int) bool {
	if _, configured := w.meta.Get(metakey.Autoscaling); !configured || i+1 >= len(entry.versions) {
		return false
	}
	return entry.versions[i].hashWithoutCounts() == entry.versions[i+1].hashWithoutCounts()
}

// hashWithoutCounts returns a hash of the version's spec, ignoring group counts.
func (v *jobVersionEntry) hashWithoutCounts() [sha256.Size]byte {
	if v.specHash == nil {
		job := *v.spec
		job.TaskGroups = slices.Clone(job.TaskGroups)
		for i := range job.TaskGroups {
			job.TaskGroups[i].Count = 0
		}
		v.specHash = new(sha256.Sum256(SpecJSON(&job)))
	}
	return *v.specHash
}

// parseTrackedVersions parses the value of MetaTrackedVersions, or returns the default.
func parseTrackedVersions(value []byte) int {
	n, err := strconv.Atoi(string(value))
	if err != nil || n < 1 {
		return DefaultTrackedVersions
	}
	return n
}

// ScalingEvents returns a job's scaling events by group, newest first. They must not be modified.
func (sn *Snapshot) ScalingEvents(namespace, id string) map[string][]cluster.ScalingEvent {
	if entry := sn.job(namespace, id); entry != nil && entry.job != nil {
		return entry.scaling
	}
	return nil
}

func encodeScalingEvents(e *codec.Encoder, events []cluster.ScalingEvent) {
	codec.EncodeSlice(e, events, func(v *cluster.ScalingEvent) { e.JSON(v) })
}

func decodeScalingEvents(d *codec.Decoder) []cluster.ScalingEvent {
	return codec.DecodeSlice(d, func(v *cluster.ScalingEvent) { d.JSON(v) })
}

func (j *ScaleJob) encode(e *codec.Encoder) {
	e.Bytes(j.RequestID)
	e.String(j.Namespace)
	e.String(j.ID)
	e.String(j.Group)
	e.Uint(j.JobModifyIndex)
	e.JSON(&j.Event)
	codec.EncodeOptional(e, j.Eval, encodeEval)
}

func (j *ScaleJob) decode(d *codec.Decoder) {
	j.At = d.Base
	j.RequestID = string(d.Bytes())
	j.Namespace = d.String()
	j.ID = d.String()
	j.Group = d.String()
	j.JobModifyIndex = d.Uint()
	d.JSON(&j.Event)
	j.Eval = codec.DecodeOptional(d, decodeEval)
	if n := j.Event.Count; n != nil && (*n < 0 || *n > maxCount) {
		d.Fail("count %d is out of range", *n)
	}
}

// maxCount bounds the damage from a corrupt count.
const maxCount = 1 << 31

func (m *MarkVersion) encode(e *codec.Encoder) {
	e.Bytes(m.RequestID)
	encodeJobVersion(e, &m.Version)
	codec.EncodeOptional(e, m.Stable, func(e *codec.Encoder, v *bool) { e.Bool(*v) })
	codec.EncodeOptional(e, m.Tag, func(e *codec.Encoder, t *cluster.JobVersionTag) {
		e.Bytes(t.Name)
		e.Bytes(t.Description)
	})
	e.Bool(m.Untag)
}

func (m *MarkVersion) decode(d *codec.Decoder) {
	m.At = d.Base
	m.RequestID = string(d.Bytes())
	decodeJobVersion(d, &m.Version)
	m.Stable = codec.DecodeOptional(d, func(d *codec.Decoder, v *bool) { *v = d.Bool() })
	m.Tag = codec.DecodeOptional(d, func(d *codec.Decoder, t *cluster.JobVersionTag) {
		*t = cluster.JobVersionTag{Name: string(d.Bytes()), Description: string(d.Bytes())}
	})
	m.Untag = d.Bool()
}

func encodeJobVersion(e *codec.Encoder, v *JobVersion) {
	e.String(v.Namespace)
	e.String(v.ID)
	e.Uint(v.CreateIndex)
	e.Uint(v.Version)
}

func decodeJobVersion(d *codec.Decoder, v *JobVersion) {
	*v = JobVersion{Namespace: d.String(), ID: d.String(), CreateIndex: d.Uint(), Version: d.Uint()}
}

func (sn *Snapshot) saveVersions(s *saver) {
	job := uint64(0)
	for _, number := range sn.jobNumbers.All() {
		entry := sn.jobs.At(number)
		for i := range entry.versions {
			v := &entry.versions[i]
			e := s.item(v.spec.SubmitTime)
			e.Uint(job)
			spec := *v.spec
			spec.VersionTag = v.job.VersionTag
			encodeJob(e, &spec)
			e.String(v.job.Status)
			e.String(v.job.StatusDescription)
			e.Bool(v.job.Stable)
			e.Uint(v.job.ModifyIndex)
			codec.EncodeOptional(e, v.source, encodeSubmission)
			s.versions[v.spec] = uint64(len(s.versions))
		}
		job++
	}
}

func (l *loader) loadVersion(d *codec.Decoder) {
	number := d.Uint()
	spec := decodeJob(d)
	if number >= uint64(len(l.jobs)) || d.Err != nil {
		d.Fail("a version of job %d of %d", number, len(l.jobs))
		return
	}
	live := *spec
	spec.VersionTag = nil
	live.Status = d.String()
	live.StatusDescription = d.String()
	live.Stable = d.Bool()
	live.ModifyIndex = d.Uint()
	entry := l.jobs[number]
	if spec.Namespace != entry.key.Namespace || spec.ID != entry.key.ID || entry.version(spec.CreateIndex, spec.Version) != nil {
		d.Fail("version %d of job %q does not belong here", spec.Version, entry.key.ID)
		return
	}
	v := jobVersionEntry{spec: spec, job: &live, source: codec.DecodeOptional(d, decodeSubmission)}
	entry.versions = append(entry.versions, v)
	l.w.specOf[spec] = l.w.jobOf[entry.key]
	l.versions = append(l.versions, &v)
	if l.present[number] {
		entry.job = &live // the newest version comes last
	}
}
