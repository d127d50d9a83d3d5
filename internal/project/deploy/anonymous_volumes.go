// This file reports and deletes the anonymous volumes that keep the images' VOLUMEs.

package deploy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// anonymousVolumes lists the volumes of these jobs. hidden is set if the token may not list them.
func (e *Engine) anonymousVolumes(ctx context.Context, jobs []string) (_ []api.AnonymousVolume, hidden bool, _ error) {
	if len(jobs) == 0 {
		return nil, false, nil
	}
	all, _, err := e.client.AnonymousVolumes(ctx, e.query())
	if err != nil && !isUnavailableRoute(err) {
		return nil, false, fmt.Errorf("list anonymous volumes: %w", err)
	}
	all = slices.DeleteFunc(all, func(v api.AnonymousVolume) bool { return !slices.Contains(jobs, v.JobID) })
	return all, err != nil && cluster.CodeOf(err) == cluster.CodeForbidden, nil
}

// planAnonymousVolumes notes which replicas stop first because they have data, and warns of data that a
// job no longer mounts.
func (p *planner) planAnonymousVolumes(ctx context.Context) error {
	var jobs []string
	for i, j := range p.selected {
		if p.record.FeatureLevels[j.ID] > 0 && startsContainers(p.plan.Jobs[i]) {
			jobs = append(jobs, j.ID)
		}
	}
	all, _, err := p.anonymousVolumes(ctx, jobs)
	for _, v := range all {
		i := slices.IndexFunc(p.selected, func(j *selectedJob) bool { return j.ID == v.JobID })
		for k := range p.plan.Jobs[i].Groups {
			g := &p.plan.Jobs[i].Groups[k]
			g.StopFirst = g.StopFirst || v.InUse && g.Name == v.TaskGroup
		}
		if to := p.selected[i].destination(v.AllocID); v.InUse && to != "" && to != v.NodeName {
			p.warn(warning("service %q moves to node %s, and starts without its data in %s. That stays on node %s, which cannot run the service now",
				v.Task, to, v.Path, v.NodeName))
		}
		if g := p.selected[i].spec.Group(v.TaskGroup); g == nil || g.Task(v.Task) == nil || !slices.Contains(g.Task(v.Task).AnonymousVolumes, v.Path) {
			p.warn(warning("service %q no longer mounts its data in %s, which stays in %s on node %s: copy it from there, or delete it with `cluster volume anonymous delete%s %s`",
				v.Task, v.Path, v.HostPath, v.NodeName, p.namespaceArgument(), v.ID.Short()))
		}
	}
	return err
}

// destination returns the name of the node on which the dry run replaces an allocation, or "".
func (j *selectedJob) destination(alloc cluster.ID) string {
	if i := slices.IndexFunc(j.dryRun.Placements, func(p api.PlanPlacement) bool { return p.Previous == alloc }); i >= 0 && !alloc.IsZero() {
		return j.dryRun.Placements[i].NodeName
	}
	return ""
}

// planAnonymousDeletion returns the names of the volumes that a removal deletes, as far as they are known.
// whole includes the jobs that were removed earlier.
func (e *Engine) planAnonymousDeletion(ctx context.Context, plan *project.Removal, whole bool) (names []string, _ error) {
	for _, id := range slices.Sorted(maps.Keys(e.record.FeatureLevels)) {
		if _, exists := e.jobs[id]; slices.Contains(plan.Jobs, id) || whole && !exists {
			plan.AnonymousOf = append(plan.AnonymousOf, id)
		}
	}
	all, _, err := e.anonymousVolumes(ctx, plan.AnonymousOf)
	for _, v := range all {
		names = append(names, anonymousName(v))
	}
	return names, err
}

// forgetRemovedJobs drops the entries of Record.FeatureLevels whose jobs have left no data. It skips
// those that this deployment has removed, because their nodes may not have reported yet.
func (a *applier) forgetRemovedJobs(ctx context.Context) error {
	removed := slices.DeleteFunc(slices.Collect(maps.Keys(a.record.FeatureLevels)), func(id string) bool {
		return a.owns(id) || slices.Contains(a.bundle.Declared, id) || slices.Contains(a.plan.Remove, id)
	})
	all, hidden, err := a.anonymousVolumes(ctx, removed)
	if hidden || err != nil {
		return err
	}
	for _, id := range removed {
		if !slices.ContainsFunc(all, func(v api.AnonymousVolume) bool { return v.JobID == id }) {
			delete(a.record.FeatureLevels, id)
		}
	}
	return nil
}

func anonymousName(v api.AnonymousVolume) string {
	return fmt.Sprintf("%s-%d:%s", v.JobID, v.Index+1, v.Path)
}

// deleteAnonymousVolumes lists the volumes again, because the jobs may have written while they stopped.
func (e *Engine) deleteAnonymousVolumes(ctx context.Context, jobs []string) error {
	all, hidden, err := e.anonymousVolumes(ctx, jobs)
	if hidden { // the record keeps the jobs for a later removal
		e.warn(warning("the token may not list anonymous volumes, so data in the images' VOLUMEs stays on the nodes: "+
			"repeat the command with the capabilities %s and %s", api.ReadVolume, api.DeleteVolume))
		return nil
	}
	for _, v := range all {
		if failure := e.client.DeleteAnonymousVolume(ctx, v.Namespace, v.ID); failure != nil && !isNotFound(failure) {
			err = errors.Join(err, fmt.Errorf("delete volume %s on node %s: %w", anonymousName(v), v.NodeName, failure))
			continue
		}
		e.emit(StepDone{VolumeDeleted, anonymousName(v)})
	}
	if err == nil {
		maps.DeleteFunc(e.record.FeatureLevels, func(id string, _ int) bool { return slices.Contains(jobs, id) })
	}
	return err
}
