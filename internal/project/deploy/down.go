// This file plans and applies the removal of a project.

package deploy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// DownRequest selects what to remove.
type DownRequest struct {
	Origin   project.Origin // zero if the project's files are not at hand
	Jobs     []string       // IDs; none means the whole project
	KeepJobs []string
	// Volumes also deletes the volumes that the project created, except for KeepVolumes and those that a
	// remaining job uses. The record goes with the last of them; see project.Removal.Forget.
	Volumes     bool
	KeepVolumes []string
}

// RemovalOf returns the request that removes those of the jobs in which nothing runs, or with running all
// of them. It keeps all volumes but those of single replicas. Its Jobs can be empty, and must then not be
// passed to PlanDown.
func (e *Engine) RemovalOf(ctx context.Context, ids []string, running bool) (r DownRequest, _ error) {
	r.KeepVolumes = slices.Clone(e.record.Volumes)
	for _, id := range ids {
		job, _, err := e.client.Job(ctx, id, e.query())
		if err != nil {
			return r, err
		}
		allocs, _, err := e.client.JobAllocations(ctx, id, false, e.query())
		if err != nil {
			return r, err
		}
		waiting := len(allocs) == 0 && !job.Stop
		if !running && (waiting || slices.ContainsFunc(allocs, func(a api.AllocListStub) bool { return !a.ClientStatus.Terminal() })) {
			continue
		}
		r.Jobs = append(r.Jobs, id)
		for i := range job.TaskGroups {
			for _, v := range job.TaskGroups[i].Volumes {
				r.KeepVolumes = slices.DeleteFunc(r.KeepVolumes, func(name string) bool { return strings.HasPrefix(name, v.Source+"[") })
			}
		}
	}
	return r, nil
}

// PlanDown plans a removal, and writes nothing.
func (e *Engine) PlanDown(ctx context.Context, r DownRequest) (*project.Removal, error) {
	if err := e.Load(ctx); err != nil {
		return nil, err
	}
	plan := &project.Removal{Basis: e.newBasis()}
	plan.Confirmations = e.CheckOrigin(r.Origin, "Remove")
	for _, id := range e.JobIDs() {
		in := func(ids []string) bool { return slices.Contains(ids, id) || slices.Contains(ids, e.serviceJobOf(id)) }
		if (len(r.Jobs) == 0 || in(r.Jobs) || slices.Contains(r.Jobs, e.jobs[id].Meta[project.MetaHookOf])) && !in(r.KeepJobs) {
			plan.Jobs, plan.JobIndexes[id] = append(plan.Jobs, id), e.jobs[id].JobModifyIndex
		}
	}
	for _, id := range slices.Concat(e.record.WithSecrets, slices.Sorted(maps.Keys(e.record.Routes))) {
		if _, exists := e.jobs[id]; !exists && len(r.Jobs) == 0 {
			plan.Collected, plan.JobIndexes[id] = lists.AppendUnique(plan.Collected, id), 0
		}
	}
	if !r.Volumes {
		return plan, nil
	}
	plan.Forget = true
	anonymous, err := e.planAnonymousDeletion(ctx, plan, len(r.Jobs) == 0)
	if err != nil {
		return nil, err
	}
	inUse, err := e.volumesInUse(ctx, plan.Jobs)
	if err != nil {
		return nil, err
	}
	return plan, e.planVolumeDeletion(ctx, plan, slices.Concat(r.KeepVolumes, inUse), anonymous)
}

func (e *Engine) planVolumeDeletion(ctx context.Context, plan *project.Removal, kept, anonymous []string) error {
	existing, err := e.listVolumes(ctx)
	if err != nil {
		return err
	}
	for _, name := range e.record.Volumes {
		switch v, exists := existing[name]; {
		case slices.Contains(kept, name):
		case exists:
			plan.Volumes, plan.VolumeIDs[name] = append(plan.Volumes, name), v.ID
			if v.StorageClass() == "" {
				plan.Shares = append(plan.Shares, name)
			} else if inPlace, err := e.isInPlace(ctx, v); err != nil {
				return err
			} else if inPlace {
				plan.Directories = append(plan.Directories, name)
			}
		default:
			plan.Deleted, plan.VolumeIDs[name] = append(plan.Deleted, name), cluster.ID{}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(e.record.Shared)) {
		if !slices.Contains(e.record.Volumes, name) && len(plan.Jobs) == len(e.JobIDs()) {
			plan.Deleted = append(plan.Deleted, name)
		}
	}
	if len(plan.Volumes)+len(anonymous) > len(plan.Directories) {
		plan.Confirmations = append(plan.Confirmations, project.Confirmation{Kind: project.ConfirmDeleteVolumes, Question: deletionQuestion(plan, anonymous)})
	}
	return nil
}

func deletionQuestion(plan *project.Removal, anonymous []string) string {
	describe := func(format string, names []string) string {
		switch len(names) {
		case 0:
			return ""
		case 1:
			return fmt.Sprintf(format, "1 volume", names[0])
		}
		return fmt.Sprintf(format, fmt.Sprintf("%d volumes", len(names)), strings.Join(names, ", "))
	}
	withData := slices.DeleteFunc(slices.Clone(plan.Volumes), func(name string) bool {
		return slices.Contains(plan.Shares, name) || slices.Contains(plan.Directories, name)
	})
	deleted := describe("Delete %s with all data (%s)", append(withData, anonymous...))
	unregistered := describe("%s (%s), whose files stay on the file server", plan.Shares)
	switch {
	case unregistered == "":
		return deleted + "?"
	case deleted == "":
		return "Unregister " + unregistered + "?"
	}
	return deleted + ", and unregister " + unregistered + "?"
}

// volumesInUse returns the project's volumes that jobs other than the removed ones use, and warns of them.
func (e *Engine) volumesInUse(ctx context.Context, removed []string) (names []string, _ error) {
	for _, id := range slices.Sorted(maps.Keys(e.jobs)) {
		if stub := e.jobs[id]; slices.Contains(removed, id) ||
			(stub.Meta[project.MetaProject] == "" || e.isRun(id)) && stub.Status == cluster.JobStatusDead {
			continue
		}
		job, _, err := e.client.Job(ctx, id, e.query())
		if isNotFound(err) || isDenial(err) {
			continue // DeleteVolume refuses a volume that is in use
		}
		if err != nil {
			return nil, fmt.Errorf("read job %q: %w", id, err)
		}
		for _, name := range volumeNames(job) {
			if slices.Contains(e.record.Volumes, name) {
				e.warn(warning("volume %q is kept, because job %q uses it", name, id))
				names = append(names, name)
			}
		}
	}
	return names, nil
}

// volumeNames returns the volumes of all of a job's replicas, sorted.
func volumeNames(job *cluster.Job) (names []string) {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for _, v := range g.Volumes {
			for index := range max(g.Count, 1) {
				names = append(names, v.SourceFor(index))
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Down carries out a removal under the project's lock, and removes the images that no remaining job
// needs. It refuses a plan as Apply does. After any error, a new plan completes the removal.
func (e *Engine) Down(ctx context.Context, plan *project.Removal, confirmed []project.Confirmation) error {
	if err := e.admit(plan.Basis, confirmed); err != nil {
		return err
	}
	if err := e.loadRecord(ctx); err != nil {
		return err
	}
	remove := func(ctx context.Context) error { return e.remove(ctx, plan) }
	if e.variable.ModifyIndex == 0 { // there is no record to lock, as for jobs that were submitted by hand
		return e.withoutLock(ctx, remove)
	}
	return e.withLock(ctx, remove)
}

func (e *Engine) remove(ctx context.Context, plan *project.Removal) (err error) {
	if err := e.checkBasis(ctx, plan.Basis); err != nil {
		return err
	}
	if err := e.stopInOrder(ctx, plan.Jobs, true); err != nil || e.variable.ModifyIndex == 0 {
		return err
	}
	for _, id := range plan.Collected {
		err = errors.Join(err, e.forgetJob(ctx, id))
	}
	err = errors.Join(err, e.deleteAnonymousVolumes(ctx, plan.AnonymousOf))
	for _, name := range plan.Deleted {
		err = errors.Join(err, e.forgetVolume(ctx, name))
	}
	for _, name := range plan.Volumes {
		if failure := e.client.DeleteVolume(ctx, plan.VolumeIDs[name], false); failure != nil {
			err = errors.Join(err, volumeError("delete", name, failure))
			continue
		}
		switch {
		case slices.Contains(plan.Shares, name):
			e.emit(StepDone{VolumeUnregistered, name})
		case slices.Contains(plan.Directories, name):
			e.emit(StepDone{DirectoryUnregistered, name})
		default:
			e.emit(StepDone{VolumeDeleted, name})
		}
		err = errors.Join(err, e.forgetVolume(ctx, name))
	}
	if err = errors.Join(err, e.pruneLocked(ctx, 0)); err != nil || !plan.Forget {
		return err
	}
	return e.forgetProject(ctx)
}

// Forget deletes the record of a project that has no jobs and no data, with the images that it has pushed.
// It refuses any other project.
func (e *Engine) Forget(ctx context.Context) error {
	plan, err := e.PlanDown(ctx, DownRequest{Volumes: true})
	if err != nil {
		return err
	}
	if len(plan.Jobs)+len(plan.Collected)+len(plan.Volumes)+len(plan.Confirmations) == 0 {
		if err := e.Down(ctx, plan, nil); err != nil {
			return err
		}
		if err := e.loadRecord(ctx); err != nil || e.variable.ModifyIndex == 0 {
			return err
		}
	}
	return cluster.Errorf(cluster.CodeRejected, "delete the record of %s: it has jobs or data, or the token may not delete variable %s", e.subject, e.path)
}

// forgetProject empties a record that nothing needs any longer. Releasing the lock then deletes it.
func (e *Engine) forgetProject(ctx context.Context) error {
	if err := e.LoadJobs(ctx); err != nil || len(e.JobIDs()) > 0 || e.record.LocatesData() || e.record.HasLeftovers() {
		return err
	}
	e.record = project.Record{}.Clone()
	return e.saveRecord(ctx)
}

// forgetVolume removes the variable of a deleted volume, and its entries in the record.
func (e *Engine) forgetVolume(ctx context.Context, name string) (err error) {
	_, hasVariable := e.record.Shared[name]
	for _, decided := range e.record.Paths {
		hasVariable = hasVariable || decided.Volume == name
	}
	if hasVariable {
		err = e.storeVolumeItems(ctx, name, nil)
	}
	if err == nil || cluster.CodeOf(err) == cluster.CodeForbidden { // a retry would not help
		e.record.ForgetVolume(name)
	}
	return err
}
