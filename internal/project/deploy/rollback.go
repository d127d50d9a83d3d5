// This file returns a project's jobs to earlier versions. It needs no source, and restores no data.

package deploy

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/colocate"
	"github.com/cluster/cluster/server/api"
)

// RollbackRequest selects the state to return to.
type RollbackRequest struct {
	Jobs map[string]api.ProjectJobVersion // by ID; the project's other jobs are stopped
	Only []string                         // the IDs of the jobs that may change; nil means all
	// KeepStateful leaves the jobs that can change data as they are, and the new jobs that they depend on.
	// See project.Record.DataWriters.
	KeepStateful bool
	// KeepImpossible leaves a job as it is if it cannot be rolled back, instead of refusing the rollback. It
	// also does so if the deployment of the earlier version has failed. It is set after a failure, so the
	// pins that only the failed versions use are dropped.
	KeepImpossible bool
	// LiveItems are written back to the variables of the jobs that are not kept. It may be nil.
	LiveItems LiveItems
	// RestoreStop also returns a job to being stopped or not, as reverting it does.
	RestoreStop bool
	// Translate translates the earlier manifest of a Kubernetes workload with the current objects. It returns nil
	// if that is not known. The job's earlier version then gets the current routes and policies. Without
	// Translate, jobs return to their versions as they were.
	Translate func(jobID string, record project.Record) *project.Bundle
	// Secrets has the values for the versions that are not translated; see project.CurrentSecrets.
	Secrets map[string]string
}

// Rollback is the plan for a rollback.
type Rollback struct {
	Jobs     []string // the IDs of those that it reverts or stops, sorted
	Stateful []string // those of Jobs that can change data, which it does not restore
	Kept     []string // those that differ from the target, and that the request's options leave as they are
	// Restored has those that have changed and equal the target again, as after their auto_revert.
	Restored []string
	Values   map[string][]string // the names of the values that it reverts, by job ID
	Warnings []string

	versionChange
}

// versionChange registers versions of jobs that were not made from a source, and stops jobs.
type versionChange struct {
	basis    project.Basis
	record   project.Record
	versions []*jobVersion
	stops    []string
	items    LiveItems
}

// jobVersion is a version that replaces a registered job.
type jobVersion struct {
	next, current *cluster.Job
	submission    *api.JobSubmission // nil if it is not stored
}

// rollbackPlanner makes one Rollback.
type rollbackPlanner struct {
	*Engine
	request RollbackRequest
	plan    *Rollback
	current map[string]*cluster.Job // the jobs that deployments have registered
	targets map[string]*cluster.Job // the versions that they have afterwards, unless they are kept
	pushed  []api.ImageListStub     // nil until it is needed
}

// PlanRollback compares the project's jobs with earlier versions, and writes nothing. It fails with
// CodeRejected if one of those can no longer run.
//
// A job that a person has stopped gets its earlier version, and stays stopped. Autoscaled groups keep their counts.
func (e *Engine) PlanRollback(ctx context.Context, r RollbackRequest) (*Rollback, error) {
	if err := e.Load(ctx); err != nil {
		return nil, err
	}
	current, err := e.readJobs(ctx)
	if err != nil {
		return nil, err
	}
	p := &rollbackPlanner{Engine: e, request: r, current: current, targets: map[string]*cluster.Job{},
		plan: &Rollback{Values: map[string][]string{}, versionChange: versionChange{basis: e.newBasis(), record: e.record.Clone(), items: LiveItems{}}}}
	if err := runSteps(ctx, p.planJobs, p.keepDependencies, p.restorePins, p.restoreRoutes); err != nil {
		return nil, err
	}
	if r.Translate != nil && r.Only == nil && r.LiveItems == nil && len(p.plan.Jobs)+len(p.plan.Restored) > 0 {
		p.warnf("Secrets, claims, Services, routes, policies and mounted ConfigMaps keep their current content: apply the earlier manifests to restore them")
	}
	slices.Sort(p.plan.Jobs)
	slices.Sort(p.plan.Kept)
	return p.plan, nil
}

// readJobs returns the project's jobs by ID, without one-off jobs and those that other jobs have launched.
func (e *Engine) readJobs(ctx context.Context) (map[string]*cluster.Job, error) {
	jobs := map[string]*cluster.Job{}
	for _, id := range e.Orphans(nil) {
		job, _, err := e.client.Job(ctx, id, e.query())
		if isNotFound(err) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("read job %q: %w", id, err)
		}
		jobs[id] = job
	}
	return jobs, nil
}

func (p *rollbackPlanner) mayChange(id string) bool {
	return p.request.Only == nil || slices.Contains(p.request.Only, id)
}

func (p *rollbackPlanner) warnf(format string, args ...any) {
	p.plan.Warnings = append(p.plan.Warnings, fmt.Sprintf(format, args...))
}

func (p *rollbackPlanner) planJobs(ctx context.Context) error {
	var missing []string
	for _, id := range slices.Sorted(maps.Keys(p.request.Jobs)) {
		if !p.owns(id) && p.mayChange(id) {
			missing = append(missing, id)
			p.warnf("job %q no longer exists, so it is not restored: deploy the earlier files to get it back", id)
		}
	}
	var obstacles []string
	for _, id := range slices.Sorted(maps.Keys(p.current)) {
		if !p.mayChange(id) {
			continue
		}
		obstacle, err := p.planJob(ctx, p.current[id])
		switch {
		case err != nil:
			return err
		case obstacle == "":
		case p.request.KeepImpossible:
			p.plan.Kept = append(p.plan.Kept, id)
			p.warnf("job %q is not rolled back, because %s", id, obstacle)
		default:
			obstacles = append(obstacles, fmt.Sprintf("job %q: %s", id, obstacle))
		}
	}
	if len(missing) > 0 && len(p.plan.stops) > 0 && !p.request.KeepImpossible { // as after a rename
		obstacles = append(obstacles, fmt.Sprintf(project.ObstacleRenamed, missing[0], p.plan.stops[0]))
	}
	if len(obstacles) > 0 {
		subject := p.subject + ": "
		if p.request.Only != nil {
			subject = ""
		}
		return cluster.Errorf(cluster.CodeRejected, "roll back %s%s. Nothing was changed: choose a newer revision, or deploy the earlier files again",
			subject, strings.Join(obstacles, "; "))
	}
	return nil
}

// planJob returns why the job cannot be rolled back, or "".
func (p *rollbackPlanner) planJob(ctx context.Context, current *cluster.Job) (obstacle string, _ error) {
	wanted, listed := p.request.Jobs[current.ID]
	if !listed {
		p.planStop(current)
		return "", nil
	}
	if wanted.CreateIndex != current.CreateIndex {
		return project.ObstacleRecreated, nil
	}
	target := current
	if wanted.Version != current.Version {
		versions, _, err := p.client.JobVersions(ctx, current.ID, p.query())
		if err != nil {
			return "", fmt.Errorf("read the versions of job %q: %w", current.ID, err)
		}
		i := slices.IndexFunc(versions, func(v *cluster.Job) bool { return v.Version == wanted.Version })
		if i < 0 {
			return fmt.Sprintf(project.ObstacleVersionGone, wanted.Version), nil
		}
		target = versions[i]
	}
	if p.record.HasStopped(target) {
		p.planStop(current)
		return "", nil
	}
	return p.planVersion(ctx, target, current)
}

func (p *rollbackPlanner) changesData(job *cluster.Job) bool {
	return len(p.record.DataWriters(job, p.current)) > 0
}

// ChangedData returns those of the jobs that may have changed data, and the sorted cluster volumes with that
// data.
func (e *Engine) ChangedData(ctx context.Context, ids []string) (stateful, volumes []string, _ error) {
	if err := e.Load(ctx); err != nil {
		return nil, nil, err
	}
	jobs, err := e.readJobs(ctx)
	for _, id := range ids {
		if jobs[id] == nil {
			continue
		}
		for _, writer := range e.record.DataWriters(jobs[id], jobs) {
			stateful, volumes = lists.AppendUnique(stateful, id), append(volumes, project.WrittenVolumes(writer)...)
		}
	}
	slices.Sort(volumes)
	return stateful, slices.Compact(volumes), err
}

func (p *rollbackPlanner) planStop(job *cluster.Job) {
	if !job.Stop && p.admit(job, p.changesData(job)) {
		p.plan.stops = append(p.plan.stops, job.ID)
		p.plan.record.NoteStop(job)
		if !p.request.KeepImpossible {
			p.warnf("job %q is stopped, because the earlier version of the project lacks it", job.ID)
		}
	}
}

// admit adds a job that differs from the target to the plan, unless the request keeps it.
func (p *rollbackPlanner) admit(job *cluster.Job, stateful bool) bool {
	if stateful && p.request.KeepStateful {
		p.plan.Kept = append(p.plan.Kept, job.ID)
		return false
	}
	p.plan.Jobs, p.plan.basis.JobIndexes[job.ID] = append(p.plan.Jobs, job.ID), job.JobModifyIndex
	if stateful {
		p.plan.Stateful = append(p.plan.Stateful, job.ID)
	}
	return true
}

// translate returns the job that replaces an earlier version of a Kubernetes workload. source is nil unless it
// was made from the manifest; see RollbackRequest.Translate. It then has the earlier images, and the current
// record's other decisions.
func (p *rollbackPlanner) translate(target, current *cluster.Job) (job *cluster.Job, source *project.Job, obstacle string) {
	if p.request.Translate == nil {
		return target, nil, ""
	}
	record := p.record.Clone()
	for _, t := range project.Tasks(target) {
		image := project.TaskImage(t) // a single job runs whichever pushed image has its tag
		if name := record.PinName(image.Reference, referenceOf(current, t.Name)); name != "" && (image.Content == "" || p.request.Only == nil) {
			record.Images[name] = image
		}
	}
	bundle := p.request.Translate(target.ID, record)
	if bundle == nil {
		return project.KeepingRoutes(target, current), nil, ""
	}
	source = bundle.Job(target.ID)
	job, problems := (&translation{Engine: p.Engine}).parseJob(source)
	for _, problem := range slices.Concat(bundle.Problems, problems) {
		if problem.Fatal && problem.Service == target.ID {
			return nil, nil, problem.Text
		}
	}
	job.Stop, job.Datacenters, job.NodePool = target.Stop, current.Datacenters, current.NodePool // the servers have set the last two
	return job, source, ""
}

func (p *rollbackPlanner) planVersion(ctx context.Context, version, current *cluster.Job) (obstacle string, _ error) {
	target, source, obstacle := p.translate(version, current)
	if obstacle != "" {
		return obstacle, nil
	}
	next := target.KeepingScaled(current).Spec()
	stateful := p.changesData(current) || p.changesData(target)
	if stateful && source == nil {
		next = project.KeepingNode(next, current)
	}
	if next.HostAccess = current.HostAccess; !p.request.RestoreStop {
		next.Stop = current.Stop && !p.record.HasStopped(current)
	}
	differs := cluster.Diff(current, next, false).Type != cluster.DiffNone
	if differs && project.RunsOnlyOnce(current) {
		p.warnf("%s has already run, and its earlier version does not run again", current.Meta[cluster.MetaKubeObject])
		return "", nil
	}
	stored := new(cluster.Variable)
	if len(project.UsedItems(target))+len(project.UsedItems(current)) > 0 {
		var err error
		if stored, err = p.readVariable(ctx, project.VariablePath(target.ID)); err != nil {
			return "", fmt.Errorf("read the secrets of job %q: %w", target.ID, err)
		}
	}
	items := map[string]string{}
	if differs && source != nil {
		items = source.ItemValues()
	} else if differs && p.request.Secrets != nil {
		items = project.CurrentSecrets(target, current, stored.Items, p.request.Secrets)
	}
	if len(items) > 0 {
		stored.Items = project.MergeOwnItems(stored.Items, items, false)
	}
	if differs && !(stateful && p.request.KeepStateful) {
		if p.request.KeepImpossible && p.hasFailed(ctx, version) {
			return "its earlier version has failed too", nil
		}
		if obstacle, err := p.findObstacle(ctx, next, stored.Items); obstacle != "" || err != nil {
			return obstacle, err
		}
	}
	if !differs && version != current {
		p.plan.Restored = append(p.plan.Restored, target.ID)
	}
	live := p.request.LiveItems[target.ID]
	liveChanged := slices.ContainsFunc(project.UsedItems(target), func(key string) bool {
		value, known := live[key]
		return known && value != stored.Items[key]
	})
	if (differs || liveChanged) && !p.admit(current, stateful) {
		return "", nil
	}
	if liveChanged {
		maps.Copy(items, live)
	}
	if len(items) > 0 {
		p.plan.items[target.ID] = items
	}
	if names := project.RevertedValues(target, current, stored.Items); len(names) > 0 {
		p.plan.Values[target.ID] = names
	}
	p.targets[target.ID] = target
	if source == nil {
		p.plan.record.RestoreJob(target, current, stored.Items)
	} else if len(source.Items) > 0 {
		p.plan.record.WithSecrets = lists.AppendUnique(p.plan.record.WithSecrets, target.ID)
	}
	if !differs {
		return "", nil
	}
	switch stopped := p.dependencyThatStaysStopped(target.ID); {
	case next.Stop:
		p.warnf("job %q gets its earlier version, and stays stopped", target.ID)
	case !next.IsBatch() || next.IsTemplate():
	case stopped != "": // it would fail now, and nothing would run it again
		next.Stop = true
		p.warnf("job %q gets its earlier version, and is stopped because job %q is: it runs when you start the project", target.ID, stopped)
	default:
		p.warnf("job %q runs again, in its earlier version", target.ID)
	}
	v := &jobVersion{next: next, current: current}
	var err error
	if source != nil {
		v.submission = &api.JobSubmission{Source: string(source.HCL), Format: "hcl2"}
	} else if target == version { // otherwise the text has the earlier routes
		v.submission, err = p.submission(ctx, target)
	}
	p.plan.versions = append(p.plan.versions, v)
	return "", err
}

// dependencyThatStaysStopped returns a job that the given one needs, directly or not, and that a person has
// stopped; or "".
func (p *rollbackPlanner) dependencyThatStaysStopped(id string) string {
	for _, other := range project.WithDependencies([]string{id}, p.record.DependsOn)[1:] {
		if job := p.current[other]; job != nil && job.Stop && !p.record.HasStopped(job) {
			return other
		}
	}
	return ""
}

// hasFailed reports whether the deployment of a version is known to have failed.
func (e *Engine) hasFailed(ctx context.Context, job *cluster.Job) bool {
	all, _, _ := e.client.JobDeployments(ctx, job.ID, e.query()) // without them, the version is tried
	return !job.Stable && slices.ContainsFunc(all, func(d *cluster.Deployment) bool {
		return d.JobVersion == job.Version && d.JobCreateIndex == job.CreateIndex && d.Status == cluster.DeploymentFailed
	})
}

// findObstacle returns why an earlier version can no longer run, or "". stored is the job's variable.
func (p *rollbackPlanner) findObstacle(ctx context.Context, job *cluster.Job, stored map[string]string) (string, error) {
	needed := p.record.PushedImagesOf(job)
	if len(needed) > 0 && p.pushed == nil {
		var err error
		if p.pushed, _, err = p.client.ImageList(ctx, p.query()); err != nil {
			return "", fmt.Errorf("list images: %w", err)
		}
	}
	image := project.MissingImage(needed, func(reference string) (string, bool) {
		found := findImage(p.pushed, reference)
		return cmp.Or(found, new(api.ImageListStub)).ID, found != nil
	})
	if obstacle := project.DescribeMissing(project.MissingValues(job, stored, true), image); obstacle != "" {
		return obstacle, nil
	}
	dryRun, err := planStoredJob(ctx, p.client, job, false)
	if isRefusal(err) || p.request.KeepImpossible && isDenial(err) {
		return fmt.Sprintf("the servers refuse its earlier version: %v", err), nil
	}
	if err == nil && len(colocate.Unplaceable(dryRun, nil)) > 0 {
		p.warnf("no node can run the earlier version of job %q at the moment: `%s` shows the reason after the rollback",
			job.ID, p.command("why", job.ID))
	}
	return "", err
}

// keepDependencies does not stop the new jobs that a kept one depends on.
func (p *rollbackPlanner) keepDependencies(context.Context) error {
	for _, id := range project.WithDependencies(p.plan.Kept, p.record.DependsOn) {
		if slices.Contains(p.plan.stops, id) {
			is := func(other string) bool { return other == id }
			p.plan.stops, p.plan.Jobs = slices.DeleteFunc(p.plan.stops, is), slices.DeleteFunc(p.plan.Jobs, is)
			p.plan.Stateful, p.plan.Kept = slices.DeleteFunc(p.plan.Stateful, is), append(p.plan.Kept, id)
			delete(p.plan.record.Stops, id)
		}
	}
	return nil
}

// pinLookupTimeout limits the wait for registries, which a rollback does not depend on.
const pinLookupTimeout = 10 * time.Second

// restorePins makes the record pin the images of the targets. A pin stays if a job that keeps its version
// uses it, because the next deployment would otherwise downgrade that job.
func (p *rollbackPlanner) restorePins(ctx context.Context) error {
	record, inUse := &p.plan.record, map[string]bool{}
	for id, job := range p.current {
		for _, t := range project.Tasks(job) {
			if p.targets[id] == nil && !job.Stop && !slices.Contains(p.plan.stops, id) {
				inUse[project.TaskImage(t).Reference] = true
			}
		}
	}
	restored := map[string]project.Image{}
	for _, id := range slices.Sorted(maps.Keys(p.targets)) {
		for _, t := range project.Tasks(p.targets[id]) {
			image := project.TaskImage(t)
			name := record.PinName(image.Reference, referenceOf(p.current[id], t.Name))
			switch pin := record.Images[name]; {
			case name == "" || image.Content != "" || pin.Reference == image.Reference:
			case !inUse[pin.Reference]:
				restored[name] = image
			case p.request.Translate != nil:
				p.warnf("another job runs the newer digest of %s, which job %q gets again with its next change: roll back both, or put the digest into the manifest", name, id)
			}
		}
		for _, image := range p.record.PushedImagesOf(p.targets[id]) {
			if slices.Contains(record.Pushed, image.Reference) && slices.Contains(p.plan.Jobs, id) {
				record.NotePushed(image.Reference)
			}
		}
	}
	if p.request.KeepImpossible {
		p.dropFailedPins(inUse, restored)
	}
	if len(restored) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pinLookupTimeout)
	defer cancel()
	node, _ := p.ImageNode(ctx, cluster.ID{}) // without one, the lookups fail
	for name, image := range restored {
		pin, err := p.resolveImage(ctx, node, image.Reference, nil)
		if err != nil { // the volumes, ports and variables of an image rarely change
			pin = record.Images[name]
		}
		pin.Reference, pin.Content = image.Reference, ""
		record.Images[name] = pin
	}
	return nil
}

// dropFailedPins makes the next deployment look up the tags that only failed versions use, because a fixed
// image often gets the same tag. inUse has the references of the jobs that stay.
func (p *rollbackPlanner) dropFailedPins(inUse map[string]bool, restored map[string]project.Image) {
	failed := map[string]bool{}
	for id, job := range p.current {
		for _, image := range project.JobImages(job) {
			failed[image.Reference] = !inUse[image.Reference] && (failed[image.Reference] || !job.Stop && (p.targets[id] != nil || slices.Contains(p.plan.stops, id)))
		}
	}
	for _, job := range p.targets {
		for _, image := range project.JobImages(job) {
			delete(failed, image.Reference)
		}
	}
	maps.DeleteFunc(p.plan.record.Images, func(name string, pin project.Image) bool {
		_, isRestored := restored[name]
		return failed[pin.Reference] && pin.Content == "" && !isRestored
	})
}

// restoreRoutes withdraws the routes of the services that the earlier revision lacks, so that their
// requests go where they went then.
func (p *rollbackPlanner) restoreRoutes(context.Context) error {
	maps.DeleteFunc(p.plan.record.Routes, func(id string, _ []project.ServiceRoutes) bool {
		_, listed := p.request.Jobs[id]
		return slices.Contains(p.plan.stops, id) || !listed && !p.owns(id) && p.mayChange(id)
	})
	for _, v := range p.plan.versions {
		p.plan.record.NoteRoutes(v.next)
	}
	return nil
}

// referenceOf returns the image of the job's task with that name, or "".
func referenceOf(job *cluster.Job, task string) string {
	for _, t := range project.Tasks(job) {
		if t.Name == task {
			return project.TaskImage(t).Reference
		}
	}
	return ""
}

// RollBack carries out a rollback under the project's lock, dependencies first. With Detach, it waits for
// nothing. It refuses a plan with a *StaleError, and a *StartError lists services that have failed. After
// any error, a new plan completes the rollback.
func (e *Engine) RollBack(ctx context.Context, plan *Rollback, o ApplyOptions) error {
	return e.changeVersions(ctx, plan.versionChange, true, o)
}

// changeVersions carries out a change. With force, a job is also submitted if its dependency has failed.
func (e *Engine) changeVersions(ctx context.Context, c versionChange, force bool, o ApplyOptions) error {
	if err := e.admit(c.basis, o.Confirmed); err != nil {
		return err
	}
	if len(c.versions)+len(c.stops)+len(c.items) == 0 && c.record.Digest() == c.basis.RecordDigest {
		return nil
	}
	return e.withLock(ctx, func(ctx context.Context) error {
		if err := e.checkBasis(ctx, c.basis); err != nil {
			return err
		}
		if c.record.Digest() != c.basis.RecordDigest {
			e.record = c.record.Clone()
			if err := e.saveRecord(ctx); err != nil {
				return err
			}
		}
		if err := e.writeLiveItems(ctx, c.items); err != nil {
			return err
		}
		remaining := slices.DeleteFunc(e.JobIDs(), func(id string) bool { return slices.Contains(c.stops, id) })
		needed := project.WithDependencies(remaining, e.record.DependsOn)
		isNeeded := func(id string) bool { return slices.Contains(needed, id) }
		// The others stop first, because they can hold a port or a volume of the earlier versions.
		if err := e.stopJobs(ctx, slices.DeleteFunc(slices.Clone(c.stops), isNeeded), o.Detach); err != nil {
			return err
		}
		err := e.submitVersions(ctx, c.versions, force, o)
		return cmp.Or(err, e.stopJobs(ctx, slices.DeleteFunc(slices.Clone(c.stops), func(id string) bool { return !isNeeded(id) }), o.Detach))
	})
}

func (e *Engine) writeLiveItems(ctx context.Context, all LiveItems) error {
	for _, id := range slices.Sorted(maps.Keys(all)) {
		v, err := e.readVariable(ctx, project.VariablePath(id))
		if err == nil {
			err = writeItems(ctx, e.client, v, project.MergeOwnItems(v.Items, all[id], false), nil)
		}
		if err != nil {
			return fmt.Errorf("restore the values of job %q: %w", id, err)
		}
	}
	return nil
}

func (e *Engine) stopJobs(ctx context.Context, ids []string, detach bool) error {
	if !detach {
		return e.Stop(ctx, ids)
	}
	for _, id := range slices.Concat(project.StopOrder(ids, e.record.DependsOn)...) {
		if err := e.deregister(ctx, id, false); err != nil {
			return fmt.Errorf("stop service %q: %w", e.serviceName(id), err)
		}
	}
	return nil
}

func (e *Engine) submitVersions(ctx context.Context, versions []*jobVersion, force bool, o ApplyOptions) error {
	byID := map[string]*jobVersion{}
	for _, v := range versions {
		byID[v.next.ID] = v
	}
	var awaited []*startingJob
	for _, wave := range slices.Backward(project.StopOrder(slices.Sorted(maps.Keys(byID)), e.record.DependsOn)) {
		for _, id := range wave {
			j := e.startingVersion(byID[id], force)
			if !o.Detach && !byID[id].next.Stop {
				awaited = append(awaited, j)
			} else if err := j.submit(ctx); err != nil {
				return err
			}
		}
	}
	err := e.startInOrder(ctx, awaited, true, o.Timeout)
	for _, j := range awaited {
		if force && !j.submitted && ctx.Err() == nil { // the wait for a dependency has timed out
			err = cmp.Or(j.submit(ctx), err)
		}
	}
	return err
}

func (e *Engine) startingVersion(v *jobVersion, force bool) *startingJob {
	job := v.next
	j := newStartingJob(job)
	j.rollout = true
	for _, d := range e.record.Dependencies[job.ID] {
		d.Optional = d.Optional || force
		j.dependsOn = append(j.dependsOn, d)
	}
	options := api.RegisterOptions{Submission: v.submission, CheckIndex: &v.current.JobModifyIndex, RequestID: rand.Text()}
	j.submit = func(ctx context.Context) error {
		if _, err := e.client.RegisterJob(ctx, job, options); err != nil {
			return fmt.Errorf("update job %q: %w", job.ID, err)
		}
		return nil
	}
	return j
}
