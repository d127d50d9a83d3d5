// This file queues runs, and stores their reports and outcomes.

package projects

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/internal/text/oneline"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// The limits of what a project keeps.
const (
	maxRuns, maxActiveRuns = 10, 4
	maxFailedTargets       = 20
	maxTriedDigests        = 50
	maxMessageBytes        = 500
	maxListedInResult      = 50
)

// Run is a stored run. Its Detail has its own key.
type Run struct {
	api.ProjectRun
	Owner  api.ProjectOwner // at the time when it was queued
	Target Target           `json:",omitzero"`

	StartTime time.Time `json:",omitzero"`
	Stopped   []string  `json:",omitempty"` // the jobs that were stopped at StartTime
	// Baseline is api.ProjectRunSpec.Baseline. A run that has not finished its work keeps it for the next.
	Baseline           map[string]api.ProjectJobVersion `json:",omitzero"`
	InterruptibleSince time.Time                        `json:",omitzero"`
	// Stopping is the result of the run once its task has stopped, or nil if it is not being stopped.
	Stopping *api.ProjectRunResult `json:",omitempty"`

	Inputs []byte `json:",omitempty"` // encrypted; see api.ProjectRunReportRequest.Inputs
	// Since is the end of the first of the consecutive syncs that have had this rejection, or left files undeployed.
	Since time.Time `json:",omitzero"`
}

// deploys reports whether the run can change jobs. Only one such run of a project runs at a time.
func (r *Run) deploys() bool { return r.Kind != api.RunDiff }

// plansUpload reports whether the run is independent of the project's settings.
func (r *Run) plansUpload() bool { return r.Kind == api.RunDiff && r.UploadID != "" }

func (r *Run) needsGit() bool { return r.Kind != api.RunImages && r.UploadID == "" }

// Run returns the run with the ID, or nil. p can be nil.
func (p *Project) Run(id string) *Run { return p.newestRun(func(r *Run) bool { return r.ID == id }) }

func (p *Project) newestRun(matches func(*Run) bool) *Run {
	for i := 0; p != nil && i < len(p.Runs); i++ {
		if matches(&p.Runs[i]) {
			return &p.Runs[i]
		}
	}
	return nil
}

// LastRun returns the newest run of a kind that has ended, and was neither skipped nor canceled before it started.
func (p *Project) LastRun(kind api.ProjectRunKind) *Run {
	return p.newestRun(func(r *Run) bool { return r.Kind == kind && r.hasResult() })
}

func (r *Run) hasResult() bool {
	return r.State.Done() && !r.Unchanged && (r.State != api.RunCanceled || !r.StartTime.IsZero())
}

// LastInterruption returns the message of the newest interrupted run, or "".
func (p *Project) LastInterruption() string {
	return cmp.Or(p.newestRun(func(r *Run) bool { return r.deploys() && r.State == api.RunInterrupted }), new(Run)).Message
}

// Subject identifies what a run deploys, so that repeating it is not another problem. It can be "".
func (r *Run) Subject() string {
	if r.Commit != nil {
		return r.Commit.Hash
	}
	return cmp.Or(r.UploadID, strings.Join(slices.Sorted(maps.Values(r.Options.Images)), ","))
}

// ActiveDeployment returns a run that deploys and has not ended, or nil.
func (p *Project) ActiveDeployment() *Run {
	return p.newestRun(func(r *Run) bool { return r.deploys() && !r.State.Done() })
}

// target returns what a sync would deploy now.
func (p *Project) target(sn *state.Snapshot) Target {
	return Target{Commit: p.Fetch.Head, Version: p.Version, Values: valuesIndex(sn, p.Key)}
}

// Request queues a run for an authorized user. The upload in it gets the run's ID.
func (e *Edit) Request(sealer vars.Sealer, id string, r api.ProjectRunRequest, user api.ProjectOwner) (*Run, error) {
	reject := func(code cluster.Code, format string, args ...any) (*Run, error) {
		return nil, cluster.Errorf(code, "project %q: "+format, append([]any{e.Name}, args...)...)
	}
	if err := CheckName(e.Name); err != nil {
		return nil, err
	}
	hasUpload := r.Upload != nil || r.UploadID != ""
	active := slices.DeleteFunc(slices.Clone(e.Runs), func(r Run) bool { return r.State.Done() })
	switch {
	case !slices.Contains([]api.ProjectRunKind{api.RunSync, api.RunDiff, api.RunImages}, r.Kind):
		return reject(cluster.CodeInvalid, "unknown kind of run %.40q: use sync, diff or images", r.Kind)
	case checkOptIns(r.Allow) != nil:
		return reject(cluster.CodeInvalid, "%w", checkOptIns(r.Allow))
	case len(r.Confirmed) > maxListedInResult:
		return reject(cluster.CodeInvalid, "a run can have at most %d confirmations", maxListedInResult)
	case len(active) >= maxActiveRuns:
		return reject(cluster.CodeRejected, "%d runs are in progress: wait for one to end", len(active))
	case hasUpload && r.Kind == api.RunImages:
		return reject(cluster.CodeInvalid, "an image update reads no source: omit the upload")
	case hasUpload && e.Source() == api.SourceGit:
		return reject(cluster.CodeRejected, "it is deployed from Git: push the change, use another name, or remove the project's settings with `%s`", e.Command("remove"))
	case hasUpload:
		return e.requestUpload(sealer, id, r, user)
	case r.Kind == api.RunImages:
		available := e.availableDigests(func(api.ImageUpdate) bool { return true })
		maps.DeleteFunc(available, func(image, digest string) bool { return len(r.Images) > 0 && r.Images[image] != digest })
		if len(available) == 0 || len(available) < len(r.Images) {
			return reject(cluster.CodeRejected, "no such new digest is known: look for updates with `%s`", e.Command("updates -check"))
		}
		r.ProjectRunOptions = api.ProjectRunOptions{Images: available}
	case e.Source() == api.SourceCLI:
		return reject(cluster.CodeRejected, "the cluster does not have its files: deploy it with `cluster up`, "+
			"or add its repository with `cluster project add`")
	}
	run := e.queue(id, r.Kind, api.TriggerUser)
	run.By, run.Options = user.Name, r.ProjectRunOptions
	return run, nil
}

func (e *Edit) requestUpload(sealer vars.Sealer, id string, r api.ProjectRunRequest, user api.ProjectOwner) (_ *Run, err error) {
	uploadID := r.UploadID
	if r.Upload == nil {
		_, err = ReadUpload(e.sn, sealer, e.Key, uploadID)
	} else if err = checkUpload(r.Upload); err == nil {
		upload := *r.Upload
		uploadID, upload.ID = id, id
		e.added[uploadKey(e.Key, id)], err = seal(sealer, uploadKey(e.Key, id), upload)
	}
	if err != nil {
		return nil, err
	}
	if r.Kind == api.RunSync {
		settings := *cmp.Or(e.Settings, new(api.ProjectSettings))
		settings.Allow, settings.Prune = r.Allow, r.Prune
		e.setSettings(settings, user)
		e.UploadID = uploadID
	}
	run := e.queue(id, r.Kind, api.TriggerUser)
	run.By, run.Options, run.UploadID, run.Owner, run.Allow, run.Prune = user.Name, r.ProjectRunOptions, uploadID, user, r.Allow, r.Prune
	return run, nil
}

// queue adds a pending run with the project's settings, and forgets an old one.
func (e *Edit) queue(id string, kind api.ProjectRunKind, trigger api.ProjectRunTrigger) *Run {
	run := Run{ProjectRun: api.ProjectRun{ID: id, Kind: kind, Trigger: trigger, JobID: syncjob.JobID(e.Name, id), CreateTime: e.Now,
		ProjectRunResult: api.ProjectRunResult{State: api.RunPending}}, Owner: e.Owner, Target: e.target(e.sn)}
	if e.Settings != nil {
		run.Allow, run.Prune = e.Settings.Allow, e.Settings.Prune
	}
	if kind != api.RunImages {
		run.UploadID = e.UploadID
	}
	e.forgetRepetitions()
	for i := len(e.Runs) - 1; i >= 0 && len(e.Runs) >= maxRuns; i-- {
		old := &e.Runs[i] // the last deployments explain the project's status
		if old.State.Done() && old != e.LastRun(api.RunSync) && old != e.lastVerdict() && old != e.LastRun(api.RunImages) && old != e.heldRun(e.sn) {
			e.Runs = slices.Delete(e.Runs, i, i+1)
		}
	}
	e.Runs = slices.Insert(e.Runs, 0, run)
	return &e.Runs[0]
}

// start marks a run as running. It is rolled back to the jobs from before any unfinished runs.
func (e *Edit) start(run *Run) {
	run.State, run.StartTime, run.Target = api.RunRunning, e.Now, e.target(e.sn)
	if run.plansHeldCommit() {
		run.Target = e.heldTarget(e.sn)
	}
	if !run.deploys() {
		return
	}
	for _, job := range Jobs(e.sn, e.Key) {
		if job.Stop {
			run.Stopped = append(run.Stopped, job.ID)
		}
	}
	if unfinished := e.newestRun(func(r *Run) bool { return r.Baseline != nil }); unfinished != nil {
		run.Baseline, unfinished.Baseline = unfinished.Baseline, nil
		return
	}
	run.Baseline = map[string]api.ProjectJobVersion{}
	if len(e.history.Revisions) == 0 {
		if e.newestRun(func(r *Run) bool { return r.State == api.RunFailed }) != nil {
			return // the jobs are those of a first deployment that has failed
		}
		e.recordExistingJobs()
	}
	for _, job := range Jobs(e.sn, e.Key) {
		run.Baseline[job.ID] = versionOf(job)
	}
}

// Cancel ends a run. A running one ends when its task has stopped.
func (e *Edit) Cancel(run *Run, result api.ProjectRunResult) {
	switch {
	case run.State == api.RunPending:
		e.finish(run, result)
	case run.State == api.RunRunning && run.Stopping == nil:
		run.Stopping = &result
	}
}

// Report stores what a running run has reported.
func (e *Edit) Report(sealer vars.Sealer, run *Run, report api.ProjectRunReportRequest) (err error) {
	result := sanitize(report.ProjectRunResult)
	states := []api.ProjectRunState{api.RunRunning, api.RunSucceeded, api.RunWaiting, api.RunRejected, api.RunRolledBack, api.RunFailed, api.RunInterrupted, api.RunCanceled}
	if !slices.Contains(states, result.State) {
		return cluster.Errorf(cluster.CodeInvalid, "read report: unknown state %.40q", result.State)
	}
	if e.added[detailKey(e.Key, run.ID)], err = seal(sealer, detailKey(e.Key, run.ID), report.Detail); err != nil {
		return err
	}
	if result.State.Done() {
		if report.Inputs != "" {
			if run.Inputs, err = seal(sealer, recordKey(e.Key), cleanText(report.Inputs)); err != nil {
				return err
			}
		}
		if run.Stopping != nil && result.State == api.RunInterrupted {
			result.State, result.Message = run.Stopping.State, run.Stopping.Message
		}
		repeats := result.Unchanged && e.repeatsRollback(sealer, cleanText(report.Inputs))
		if e.finish(run, result); repeats {
			e.extendHold(run)
		}
		return nil
	}
	if !result.Interruptible {
		run.InterruptibleSince = time.Time{}
	} else if run.InterruptibleSince.IsZero() {
		run.InterruptibleSince = e.Now
	}
	run.ProjectRunResult = result
	return nil
}

// finish ends a run, and draws the conclusions for the project.
func (e *Edit) finish(run *Run, result api.ProjectRunResult) {
	result.Commit, result.Format, result.Interruptible = cmp.Or(result.Commit, run.Commit), cmp.Or(result.Format, run.Format), false
	tried := run.Options.Images
	if run.Kind == api.RunImages && result.State == api.RunSucceeded {
		if tried = e.runningDigests(tried); len(tried) == 0 {
			result.State, result.Message = api.RunRejected, "no service could get a new digest: see the run's warnings"
		}
	}
	previous := e.LastRun(api.RunSync)
	run.ProjectRunResult, run.EndTime, run.Stopping = result, e.Now, nil
	run.Options.Confirmed = nil
	e.noteFetch(run)
	if !run.deploys() || run.StartTime.IsZero() && result.State == api.RunCanceled {
		return
	}
	if run.Kind == api.RunSync && result.Commit != nil && run.Target.Version == e.Version {
		if e.Fetch.Head == run.Target.Commit { // the node's fetch is newer than the last poll
			e.Fetch.Head = result.Commit.Hash
		}
		run.Target.Commit = result.Commit.Hash
	}
	if result.State == api.RunInterrupted {
		e.Interruptions, e.InterruptedSince = e.Interruptions+1, cmp.Or(e.InterruptedSince, e.Now)
		e.dropUnusedBaseline(run)
		if run.Kind == api.RunSync && e.Settled == run.Target { // a user has repeated it, and the retry must too
			e.Settled = Target{}
		}
		e.Failed = slices.DeleteFunc(e.Failed, func(t Target) bool { return run.Kind == api.RunSync && t == run.Target })
		return
	}
	e.Interruptions, e.InterruptedSince = 0, time.Time{}
	failed := result.State == api.RunRolledBack || result.State == api.RunFailed
	switch {
	case result.Unchanged:
		e.carryOver(run)
	case run.Kind == api.RunSync:
		run.Since = lastingSince(run, previous)
		e.settle(run, failed || result.State == api.RunRejected)
	case result.State != api.RunRejected:
		e.noteTried(tried)
	}
	postponed := len(run.Stopped) > 0 && len(run.OutOfSync) > 0 && !differsFromBaseline(e.sn, e.Key, run)
	if result.State == api.RunSucceeded && !postponed {
		e.recordRun(run)
	}
	if failed || result.State == api.RunSucceeded {
		run.Baseline = nil
	}
	e.dropUnusedBaseline(run)
}

// dropUnusedBaseline forgets a baseline from which no job differs. It would go out of date.
func (e *Edit) dropUnusedBaseline(run *Run) {
	if !differsFromBaseline(e.sn, e.Key, run) {
		run.Baseline = nil
	}
}

func differsFromBaseline(sn *state.Snapshot, key Key, run *Run) bool {
	return slices.ContainsFunc(Jobs(sn, key), func(j *cluster.Job) bool { return run.Baseline[j.ID] != versionOf(j) })
}

// settle keeps a sync's target from being deployed automatically again.
func (e *Edit) settle(run *Run, failed bool) {
	e.Settled, e.Deferred = run.Target, nil
	e.Failed = slices.DeleteFunc(e.Failed, func(t Target) bool { return t == run.Target })
	if failed {
		e.Failed = keepLast(e.Failed, run.Target, maxFailedTargets)
	}
	if run.State == api.RunSucceeded {
		e.LastSuccess, e.HeldCommit, e.UsesValues = e.Now, "", run.Target.Values != 0
		if len(run.OutOfSync) > 0 {
			e.Deferred = run.Stopped
		}
	}
}

// sanitize limits a result, which has text from the repository, and which every status shows.
func sanitize(r api.ProjectRunResult) api.ProjectRunResult {
	r.Message = cleanText(r.Message)
	if c := r.Commit; c != nil {
		r.Commit = &api.GitCommit{Hash: cleanText(c.Hash), Subject: cleanText(c.Subject), Author: cleanText(c.Author), Time: c.Time}
	}
	for _, list := range []*[]string{&r.OutOfSync, &r.Undeployed} {
		*list = slices.Clone((*list)[:min(len(*list), maxListedInResult)])
		for i, text := range *list {
			(*list)[i] = cleanText(text)
		}
	}
	r.Awaits, r.Unchanged = api.RejectionCause(cleanText(string(r.Awaits))), r.Unchanged && r.State == api.RunCanceled
	return r
}

// cleanText prepares a text from a node or a run to be stored.
func cleanText(text string) string { return oneline.Clean(text, maxMessageBytes) }

// RunOf returns the running run whose task is in the allocation, or nil.
func RunOf(sn *state.Snapshot, a *cluster.Allocation) (*Project, *Run) {
	job := sn.Job(a.Namespace(), a.JobID())
	// Users cannot register a job with the driver, but they can scale it.
	if job == nil || !syncjob.UsesDriver(a.Job) || job.CreateIndex != a.Job.CreateIndex || a.Index != 0 || !a.Occupies() {
		return nil, nil
	}
	p := Read(sn, Key{job.Namespace, job.Meta[syncjob.MetaProject]})
	return p, p.newestRun(func(r *Run) bool { return r.JobID == job.ID && r.State == api.RunRunning })
}

// Input returns what a node needs to start a run's task.
func (p *Project) Input(sn *state.Snapshot, sealer vars.Sealer, run *Run) (in api.ProjectRunInput, err error) {
	in.Spec = api.ProjectRunSpec{ID: run.ID, Project: p.Name, Namespace: p.Namespace, Kind: run.Kind, Source: p.Source(),
		Settings: *cmp.Or(p.Settings, new(api.ProjectSettings)), ProjectRunOptions: run.Options, Baseline: run.Baseline}
	in.Spec.Settings.Allow, in.Spec.Settings.Prune = run.Allow, run.Prune
	switch {
	case run.UploadID != "":
		upload, err := ReadUpload(sn, sealer, p.Key, run.UploadID)
		if err != nil {
			return in, err
		}
		in.Spec.Source, in.Spec.Settings.Git, in.Spec.Settings.Format = api.SourceUpload, nil, upload.Format
		in.Files, in.Spec.Env = upload.Files, upload.Env
	case run.Target.Version != p.Version: // another owner's repository must not get this run's permissions
		return in, cluster.Errorf(cluster.CodeRejected, "the settings of project %q have changed since the run started", p.Name)
	case run.needsGit():
		in.Git, err = p.remote(sealer)
		if in.Spec.HeldInputs = p.heldInputs(sn, sealer, run); err == nil && run.plansHeldCommit() {
			in.Git.Ref = run.Target.Commit
		}
	}
	return in, err
}
