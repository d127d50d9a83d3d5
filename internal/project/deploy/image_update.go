// This file gives a project's registered jobs new digests of their images. It needs no source.

package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// ImageUpdateRequest selects the digests to deploy.
type ImageUpdateRequest struct {
	Digests      map[string]string // by the image's name in the files
	KeepStateful bool              // see project.Request
}

// ImageUpdate is the plan for deploying new digests.
type ImageUpdate struct {
	Jobs     []project.JobStep // those that change, with their Diff
	Held     []project.HeldJob // those that use an image, and stay as they are
	Writes   []DataWrite       // one for each of Jobs
	Warnings []string

	versionChange
}

// DataWrite is the data that one job can change with its new images. See project.Record.DataWriters.
type DataWrite struct {
	Images  []string         // as in ImageUpdateRequest.Digests, sorted
	Volumes []api.VolumeStub // sorted by name
	// Unsaved has the IDs of the jobs through which it also changes data outside of cluster volumes.
	Unsaved []string
}

// PlanImageUpdate looks up the new images, finds the jobs whose pinned images they replace, and writes
// nothing.
func (e *Engine) PlanImageUpdate(ctx context.Context, r ImageUpdateRequest) (*ImageUpdate, error) {
	if err := e.Load(ctx); err != nil {
		return nil, err
	}
	jobs, err := e.readJobs(ctx)
	if err != nil {
		return nil, err
	}
	plan := &ImageUpdate{versionChange: versionChange{basis: e.newBasis(), record: e.record.Clone()}}
	references, err := e.pinDigests(ctx, plan, jobs, r.Digests)
	if err != nil {
		return nil, err
	}
	for _, id := range slices.Sorted(maps.Keys(jobs)) {
		current := jobs[id]
		next, replaced := project.WithImages(current, func(reference string) string {
			if _, named := e.record.Images[reference]; named { // the files have the digest, or it is a pushed image
				return ""
			}
			name, _, _ := strings.Cut(reference, "@")
			return references[name]
		})
		if len(replaced) == 0 || project.RunsOnlyOnce(current) {
			continue
		}
		if stopped := e.stoppedDependency(id); stopped != "" {
			plan.Held = append(plan.Held, project.HeldJob{ID: id, Stopped: stopped})
			continue
		}
		if r.KeepStateful && project.AutoReverts(next) && project.WritesData(next) {
			next = project.WithoutAutoRevert(next)
			plan.record.SetNoAutoRevert(id, true)
		}
		if err := e.planImageStep(ctx, plan, &jobVersion{next: next.Spec(), current: current}, replaced); err != nil {
			return nil, err
		}
	}
	return plan, e.findWrittenVolumes(ctx, plan, jobs)
}

// stoppedDependency returns the job itself, or one that it needs, if that is stopped. Otherwise it returns "".
func (e *Engine) stoppedDependency(id string) string {
	needed := project.WithDependencies([]string{id}, e.record.DependsOn)
	if i := slices.IndexFunc(needed, func(other string) bool { return e.jobs[other].Stop }); i >= 0 {
		return needed[i]
	}
	return ""
}

// reasonToKeepPin says why an image cannot get a new digest, or returns "". The next deployment gives a
// new pin to all jobs that this update leaves out, and makes no backup.
func (e *Engine) reasonToKeepPin(name string, jobs map[string]*cluster.Job) string {
	pinned := e.record.Images[name].Reference
	if !strings.HasPrefix(pinned, name+"@") {
		return "the project does not pin it to a digest"
	}
	if _, named := e.record.Images[pinned]; named {
		return "the project's files have also named its digest, so its services cannot be told apart: deploy the files with the pull option"
	}
	for _, id := range slices.Sorted(maps.Keys(jobs)) {
		uses := slices.ContainsFunc(project.Tasks(jobs[id]), func(t *cluster.Task) bool { return t.Config["image"] == pinned })
		if stopped := e.stoppedDependency(id); uses && stopped != "" && len(e.record.DataWriters(jobs[id], jobs)) > 0 {
			return fmt.Sprintf("job %q writes data, and is not updated before you start job %q", id, stopped)
		}
	}
	return ""
}

// pinDigests puts the new images into the plan's record, and returns their references by name.
func (e *Engine) pinDigests(ctx context.Context, plan *ImageUpdate, jobs map[string]*cluster.Job, digests map[string]string) (map[string]string, error) {
	var sources []project.ImageSource
	for _, name := range slices.Sorted(maps.Keys(digests)) {
		if reason := e.reasonToKeepPin(name, jobs); reason != "" {
			plan.Warnings = append(plan.Warnings, fmt.Sprintf("image %s is not updated, because %s", name, reason))
			continue
		}
		auth, err := e.deployedAuth(ctx, e.record.Images[name].Reference, jobs)
		if err != nil {
			return nil, err
		}
		sources = append(sources, project.ImageSource{Name: name + "@" + digests[name], Auth: auth})
	}
	if len(sources) == 0 {
		return nil, nil
	}
	node, err := e.ImageNode(ctx, cluster.ID{})
	if err != nil {
		return nil, err
	}
	references := map[string]string{}
	for _, l := range e.lookUpImages(ctx, node, sources) {
		if l.err != nil {
			return nil, l.failure()
		}
		name, _, _ := strings.Cut(l.Name, "@")
		plan.record.Images[name], references[name] = l.image, l.image.Reference
	}
	return references, nil
}

// deployedAuth returns the credentials of a task that runs the image, or nil if none has its own.
func (e *Engine) deployedAuth(ctx context.Context, reference string, jobs map[string]*cluster.Job) (*project.RegistryAuth, error) {
	for _, id := range slices.Sorted(maps.Keys(jobs)) {
		for _, t := range project.Tasks(jobs[id]) {
			if t.Config["auth"] == nil || t.Config["image"] != reference {
				continue
			}
			var items map[string]string
			if v, _, err := e.client.Variable(ctx, project.VariablePath(id), e.query()); err == nil {
				items = v.Items
			} else if !isNotFound(err) {
				return nil, err
			}
			if auth := project.TaskAuth(id, t, items); auth != nil {
				return auth, nil
			}
		}
	}
	return nil, nil
}

// planImageStep adds a job to the plan. replaced has its new references, by the old ones.
func (e *Engine) planImageStep(ctx context.Context, plan *ImageUpdate, v *jobVersion, replaced map[string]string) error {
	id := v.current.ID
	dryRun, err := planStoredJob(ctx, e.client, v.next, true)
	if err != nil {
		return fmt.Errorf("plan job %q: %w", id, err)
	}
	if v.submission, err = e.submission(ctx, v.current); err != nil {
		return err
	}
	if v.submission != nil {
		for before, after := range replaced {
			v.submission.Source = strings.ReplaceAll(v.submission.Source, `"`+before+`"`, `"`+after+`"`)
		}
	}
	var write DataWrite
	for _, reference := range slices.Sorted(maps.Keys(replaced)) {
		name, _, _ := strings.Cut(reference, "@")
		write.Images = lists.AppendUnique(write.Images, name)
	}
	plan.Writes = append(plan.Writes, write)
	plan.versions, plan.basis.JobIndexes[id] = append(plan.versions, v), v.current.JobModifyIndex
	plan.Jobs = append(plan.Jobs, project.JobStep{ID: id, Services: []string{e.serviceName(id)}, Action: project.ActionUpdate,
		Type: v.next.Type, Diff: dryRun.Diff})
	return nil
}

func (e *Engine) findWrittenVolumes(ctx context.Context, plan *ImageUpdate, jobs map[string]*cluster.Job) error {
	volumes, err := e.listVolumes(ctx)
	if err != nil {
		return err
	}
	for i, v := range plan.versions {
		write, names := &plan.Writes[i], []string(nil)
		for _, job := range e.record.DataWriters(v.current, jobs) {
			unsaved := project.WritesHostPaths(job) ||
				slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return g.HasAnonymousVolumes() })
			for _, name := range project.WrittenVolumes(job) {
				if _, exists := volumes[name]; exists {
					names = lists.AppendUnique(names, name)
				} else { // it is in a node's configuration
					unsaved = true
				}
			}
			if unsaved {
				write.Unsaved = lists.AppendUnique(write.Unsaved, job.ID)
			}
		}
		for _, name := range slices.Sorted(slices.Values(names)) {
			write.Volumes = append(write.Volumes, volumes[name])
		}
	}
	return nil
}

// UpdateImages carries out an image update under the project's lock, dependencies first. Its errors are
// those of RollBack.
func (e *Engine) UpdateImages(ctx context.Context, plan *ImageUpdate, o ApplyOptions) error {
	return e.changeVersions(ctx, plan.versionChange, false, o)
}
