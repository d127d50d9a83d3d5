// This file keeps a project's revisions: the job versions after each deployment.

package projects

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

const maxRevisions = project.KeptRevisions

// History is the value of a key with metakey.ProjectHistoryPrefix.
type History struct {
	Revisions []Revision // newest first
}

// Revision is a stored revision.
type Revision struct {
	api.ProjectRevision
	// Specs has the specDigest of each job. It finds a later version with the same specification.
	Specs map[string]string
	// LaterCommit is the newest commit that was synced afterwards and has changed no job, or nil.
	LaterCommit *api.GitCommit `json:",omitempty"`
}

func historyKey(key Key) string { return metakey.ProjectHistoryPrefix + key.String() }

// ReadHistory returns a project's history. It starts over if that cannot be read.
func ReadHistory(sn *state.Snapshot, key Key) (h History) {
	if json.Unmarshal(sn.Meta(historyKey(key)), &h) != nil {
		return History{}
	}
	return h
}

func (h History) encode() []byte {
	if len(h.Revisions) == 0 {
		return nil
	}
	text, _ := json.Marshal(h) // none of its types can fail
	return text
}

// newest returns the zero value if there is no revision.
func (h History) newest() (r Revision) {
	if len(h.Revisions) > 0 {
		r = h.Revisions[0]
	}
	return r
}

// HasDeploymentAfter reports whether the project was deployed or rolled back after t, other than by an
// image update.
func (h History) HasDeploymentAfter(t time.Time) bool {
	return slices.ContainsFunc(h.Revisions, func(r Revision) bool { return r.Time.After(t) && !r.ImageUpdate })
}

func (h History) find(number int) *Revision {
	if i := slices.IndexFunc(h.Revisions, func(r Revision) bool { return r.Number == number }); i >= 0 {
		return &h.Revisions[i]
	}
	return nil
}

// isMember reports whether a job is one of its project's services, rather than a launch or a one-off job.
func isMember(job *cluster.Job) bool {
	return syncjob.ProjectOf(job) != "" && job.ParentID == "" && job.Meta[cluster.MetaComposeOneOff] == ""
}

func keyOf(job *cluster.Job) Key { return Key{job.Namespace, syncjob.ProjectOf(job)} }

// JobsByProject returns the jobs of all projects in a namespace, which can be cluster.AllNamespaces.
func JobsByProject(sn *state.Snapshot, namespace string) map[Key][]*cluster.Job {
	all := map[Key][]*cluster.Job{}
	for job := range sn.Jobs(namespace, "") {
		if isMember(job) {
			key := keyOf(job)
			all[key] = append(all[key], job)
		}
	}
	return all
}

// Jobs returns a project's jobs, sorted.
func Jobs(sn *state.Snapshot, key Key) []*cluster.Job { return JobsByProject(sn, key.Namespace)[key] }

func versionOf(job *cluster.Job) api.ProjectJobVersion {
	return api.ProjectJobVersion{Version: job.Version, CreateIndex: job.CreateIndex}
}

// specDigest identifies a job's specification, apart from whether it is stopped, and its autoscaled counts.
func specDigest(job *cluster.Job) string {
	spec := *job
	spec.Stop, spec.HostAccess, spec.TaskGroups = false, "", slices.Clone(job.TaskGroups)
	for i := range spec.TaskGroups {
		if g := &spec.TaskGroups[i]; g.Scales() {
			g.Count = 0
		}
	}
	return project.Digest(state.SpecJSON(&spec))[:16]
}

// has reports whether the revision has the job as it is now.
func (r Revision) has(job *cluster.Job) bool {
	version, listed := r.Jobs[job.ID]
	return listed && (version == versionOf(job) || r.Specs[job.ID] == specDigest(job))
}

// lacksVersionOf reports whether a job of the revision has been edited since.
func (r Revision) lacksVersionOf(job *cluster.Job) bool {
	_, listed := r.Jobs[job.ID]
	return listed && !r.has(job)
}

// addRevision completes a revision with the current jobs, and adds it unless it changes nothing. Then the
// newest one only notes its source, so that the history has no entry for each commit of a monorepo.
func (e *Edit) addRevision(next api.ProjectRevision) {
	last := e.history.newest()
	r := Revision{ProjectRevision: next, Specs: map[string]string{}}
	r.Number, r.Time, r.Jobs = last.Number+1, e.Now, map[string]api.ProjectJobVersion{}
	for _, job := range Jobs(e.sn, e.Key) {
		if to := e.history.find(next.RollbackTo); to != nil && job.Stop && to.Specs[job.ID] == "" {
			continue // the rollback has stopped it
		}
		if r.Jobs[job.ID], r.Specs[job.ID] = versionOf(job), specDigest(job); !last.has(job) {
			r.Changed = append(r.Changed, job.ID)
		}
	}
	for id := range last.Jobs {
		if _, remains := r.Jobs[id]; !remains {
			r.Changed = append(r.Changed, id)
		}
	}
	slices.Sort(r.Changed)
	switch {
	case len(r.Jobs) == 0:
	case len(r.Changed) > 0, next.RollbackTo != 0: // it can undo a failed deployment, which has no revision
		e.history.Revisions = slices.Insert(e.history.Revisions[:min(len(e.history.Revisions), maxRevisions-1)], 0, r)
	case next.Commit != nil && last.Commit != nil:
		e.history.Revisions[0].LaterCommit = next.Commit
	case next.Source != api.SourceCLI:
		same := &e.history.Revisions[0]
		same.Source, same.Location, same.Commit, same.UploadID = next.Source, next.Location, next.Commit, next.UploadID
	}
}

// recordExistingJobs makes a first revision of jobs that were deployed without one, as by version 0.3.0.
func (e *Edit) recordExistingJobs() {
	var submitted int64
	for _, job := range Jobs(e.sn, e.Key) {
		submitted = max(submitted, job.SubmitTime)
	}
	if e.addRevision(api.ProjectRevision{By: "unknown", Source: api.SourceCLI}); len(e.history.Revisions) > 0 {
		e.history.Revisions[0].Time = time.Unix(0, submitted).UTC()
	}
}

func (e *Edit) recordRun(run *Run) {
	r := api.ProjectRevision{By: cmp.Or(run.By, "sync"), Source: api.SourceUpload, Commit: run.Commit, UploadID: run.UploadID}
	switch last := e.history.newest(); {
	case run.Kind == api.RunImages:
		r = api.ProjectRevision{By: cmp.Or(run.By, "image update"), ImageUpdate: true,
			Source: cmp.Or(last.Source, api.SourceCLI), Location: last.Location, Commit: cmp.Or(last.LaterCommit, last.Commit), UploadID: last.UploadID}
	case run.UploadID == "":
		if r.Source = api.SourceGit; e.Source() == api.SourceGit {
			r.Location = e.Settings.Git.URL
		}
	}
	e.addRevision(r)
}

// RecordDeployment adds a revision for a deployment or a rollback that a user has made without a run.
func (e *Edit) RecordDeployment(by string, r api.ProjectRevisionRequest) {
	next := api.ProjectRevision{By: by, Source: api.SourceCLI, Location: cleanText(r.Location)}
	if to := e.history.find(r.RollbackTo); to != nil {
		next = api.ProjectRevision{By: by, RollbackTo: to.Number, Source: to.Source, Location: to.Location, Commit: to.Commit, UploadID: to.UploadID}
		if e.Source() == api.SourceGit {
			e.HeldCommit = e.commitToHold()
		}
	}
	for i := range e.Runs {
		if e.Runs[i].State.Done() {
			e.Runs[i].Baseline = nil // the user has decided what runs
		}
	}
	e.addRevision(next)
}

// RollbackTarget returns a revision with the job versions that restore it. Number 0 selects the newest
// one that differs from the jobs, and that has not been rolled back itself.
func RollbackTarget(sn *state.Snapshot, key Key, number int) (api.ProjectRevision, error) {
	h, jobs := ReadHistory(sn, key), Jobs(sn, key)
	before := h.newest().Number + 1
	for _, r := range h.Revisions {
		differs := slices.ContainsFunc(jobs, func(j *cluster.Job) bool {
			_, listed := r.Jobs[j.ID]
			return !r.has(j) && (listed || !j.Stop)
		})
		if r.Number == number || number == 0 && r.Number < before && differs {
			return r.withStoredVersions(sn, key.Namespace), nil
		}
		if r.RollbackTo != 0 {
			before = min(before, r.RollbackTo)
		}
	}
	if number == 0 && len(h.Revisions) == 0 {
		return api.ProjectRevision{}, cluster.Errorf(cluster.CodeRejected,
			"project %q has no revision, because only a successful deployment adds one: fix its files, and deploy them again", key.Name)
	}
	if number == 0 {
		return api.ProjectRevision{}, cluster.Errorf(cluster.CodeRejected, "project %q has no revision before the one that it runs: choose a number from `%s`", key.Name, key.Command("history"))
	}
	return api.ProjectRevision{}, cluster.Errorf(cluster.CodeNotFound, "project %q has no revision %d: see `%s`", key.Name, number, key.Command("history"))
}

// withStoredVersions replaces each job version with the newest one that has the same specification. A job
// keeps only a few versions, and each stop or rollback adds one.
func (r Revision) withStoredVersions(sn *state.Snapshot, namespace string) api.ProjectRevision {
	found := r.ProjectRevision
	found.Jobs = maps.Clone(r.Jobs)
	for id := range r.Jobs {
		versions := sn.JobVersions(namespace, id)
		if i := slices.IndexFunc(versions, func(j *cluster.Job) bool { return !j.Stop && r.has(j) }); i >= 0 {
			found.Jobs[id] = versionOf(versions[i])
		}
	}
	return found
}
