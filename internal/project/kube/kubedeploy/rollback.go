// This file rolls back workloads together with their jobs. An earlier manifest is translated with the other
// objects as they are now, so Secrets, claims, Services, routes and policies stay current.

package kubedeploy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

// RollbackRequest selects the versions that a project's workloads return to.
type RollbackRequest struct {
	Namespace, Project string
	deploy.RollbackRequest
	// TemplateOnly restores only the pod templates, like `kubectl rollout undo`. Otherwise the workloads also get
	// their earlier counts and settings, and the ConfigMaps whose content is a part of their jobs.
	TemplateOnly bool
}

// Rollback is the plan for a rollback.
type Rollback struct {
	*deploy.Rollback
	Namespace *Namespace
}

// rollbackPlanner makes one Rollback.
type rollbackPlanner struct {
	*Deployer
	RollbackRequest
	n         *Namespace
	revisions *revisions        // nil if the token may not read the objects
	indexes   map[string]uint64 // by job ID, the index of each version that is translated again
	unknown   []string          // the IDs of the jobs whose earlier manifests are not known
	warnings  []string
}

// openRollback tolerates a token that may not read the objects. It then knows no manifests.
func (d *Deployer) openRollback(ctx context.Context, r RollbackRequest) (*rollbackPlanner, error) {
	p := &rollbackPlanner{Deployer: d, RollbackRequest: r, indexes: map[string]uint64{}}
	n, stored, err := d.open(ctx, r.Namespace)
	if p.n, n.source.Objects = n, stored; err == nil {
		n.source.Cluster.NamespaceLabels, err = d.namespaceLabels(ctx, nil)
	}
	if err == nil {
		p.revisions, err = n.store.revisions(ctx, r.Project)
	}
	if err != nil && cluster.CodeOf(err) != cluster.CodeForbidden {
		return nil, err
	}
	return p, nil
}

// PlanRollback is deploy.Engine.PlanRollback for Kubernetes workloads. A job version whose manifest is not known,
// such as one from version 0.4.0, is submitted as it is, with the current Secrets, routes and policies.
func (d *Deployer) PlanRollback(ctx context.Context, r RollbackRequest) (*Rollback, error) {
	p, err := d.openRollback(ctx, r)
	if err != nil {
		return nil, err
	}
	p.n.users, p.n.source.Project = p.n.source.Run(project.Record{}).Users, r.Project
	for _, id := range sortedKeys(r.Jobs) {
		if err := p.restoreWorkload(ctx, id); err != nil {
			return nil, err
		}
	}
	if err := p.restoreConfigMaps(ctx); err != nil {
		return nil, err
	}
	r.Secrets = kube.SecretItems(p.n.source.Objects)
	r.Translate = func(id string, record project.Record) *project.Bundle {
		if _, known := p.indexes[id]; known {
			return p.n.source.Translate(record)
		}
		return nil
	}
	plan, err := d.engine(p.n, r.Project).PlanRollback(ctx, r.RollbackRequest)
	if err != nil {
		return nil, err
	}
	for _, id := range p.unknown {
		if slices.Contains(plan.Jobs, id) {
			plan.Warnings = append(plan.Warnings, UnrestoredWarning(id))
		}
	}
	plan.Warnings = append(plan.Warnings, p.warnings...)
	return &Rollback{plan, p.n}, nil
}

// UnrestoredWarning says that a job was rolled back without its workload.
func UnrestoredWarning(jobID string) string {
	return fmt.Sprintf("the earlier manifest of job %q is not stored, or the token has no access to it, "+
		"so the next change of a related object undoes the rollback: apply the earlier manifest", jobID)
}

// origin returns the oldest version that differs from target only in its count, or in being stopped. Scaling,
// stopping and reverting copy a version, whichever manifest is stored at the time.
func origin(versions []*cluster.Job, target *cluster.Job) *cluster.Job {
	for _, v := range slices.Backward(versions) {
		other := v.WithCountsOf(target).Spec()
		if other.Stop, other.HostAccess = target.Stop, target.HostAccess; cluster.Diff(target.Spec(), other, false).Type == cluster.DiffNone {
			return v
		}
	}
	return target
}

// manifestOf returns the version of a stored workload from which a job version was made, or nil. o can be nil.
func (p *rollbackPlanner) manifestOf(ctx context.Context, o *kube.Object, job *cluster.Job) (*kube.Object, error) {
	if p.revisions == nil || o == nil {
		return nil, nil
	}
	earlier, err := p.revisions.read(ctx, o.Ref, job.JobModifyIndex)
	if earlier == nil && p.n.store.since(o.Ref) <= job.JobModifyIndex {
		earlier = o
	}
	if err != nil || earlier == nil || !earlier.HasImagesOf(job) { // as after a rollback without the manifest
		return nil, err
	}
	return earlier, nil
}

// restoreWorkload leaves it to the engine to refuse a version that is gone.
func (p *rollbackPlanner) restoreWorkload(ctx context.Context, id string) error {
	versions, err := p.jobVersions(ctx, p.Namespace, id)
	i := slices.IndexFunc(versions, func(v *cluster.Job) bool { return v.Version == p.Jobs[id].Version })
	if i < 0 || project.RunsOnlyOnce(versions[0]) || versions[0].Meta[project.MetaProject] != kube.EngineName(p.Project) {
		return err
	}
	o, target, made := p.n.Workload(id), versions[i], origin(versions, versions[i])
	earlier, err := p.manifestOf(ctx, o, made)
	if earlier == nil || earlier == o && i == 0 {
		if made != origin(versions, versions[0]) {
			p.unknown = append(p.unknown, id)
		}
		return err
	}
	next, group := o.RolledBack(earlier, p.TemplateOnly), &versions[0].TaskGroups[0]
	if !p.TemplateOnly && !group.Scales() {
		group = &target.TaskGroups[0]
		next = next.KeepingCount(group.Count)
	}
	p.indexes[id], p.n.source.Cluster.Counts[id] = made.JobModifyIndex, group.Count
	p.n.replace(next, kube.RolledBack)
	return nil
}

// restoreConfigMaps restores the project's ConfigMaps that an earlier template needs: those that were pruned,
// and those whose content is a part of its job, such as environment variables. Others stay current, and so do
// those that a route's protection needs.
func (p *rollbackPlanner) restoreConfigMaps(ctx context.Context) error {
	result := p.n.source.Run(project.Record{})
	users := result.Users
	for _, ref := range lists.Sorted(maps.Keys(users), kube.Ref.Compare) {
		i := slices.IndexFunc(users[ref], func(id string) bool { return p.indexes[id] != 0 })
		current := p.n.object(ref)
		if ref.Kind != kube.ConfigMap || i < 0 || len(result.RouteUsers[ref]) > 0 || current != nil && (p.TemplateOnly || current.Project != p.Project) {
			continue
		}
		id := users[ref][i]
		earlier, err := p.revisions.read(ctx, ref, p.indexes[id])
		if err != nil {
			return err
		}
		if earlier == nil || current != nil && !p.changesJobs(earlier) {
			continue
		}
		if other := p.otherUser(ref); current != nil && other != "" {
			p.warnings = append(p.warnings, fmt.Sprintf("%s keeps its current content, because job %q uses it too: apply its earlier manifest to restore it", ref, other))
			continue
		}
		if earlier.Affects = nil; current != nil {
			earlier.State = current.State
		}
		p.n.replace(earlier, kube.RolledBack)
	}
	return nil
}

// changesJobs reports whether a job that is rolled back would differ with another version of an object.
func (p *rollbackPlanner) changesJobs(o *kube.Object) bool {
	other := p.n.source
	other.Objects = withObject(other.Objects, o)
	before, after := p.n.source.Translate(project.Record{}), other.Translate(project.Record{})
	return slices.ContainsFunc(sortedKeys(p.indexes), func(id string) bool { return !bytes.Equal(before.Job(id).HCL, after.Job(id).HCL) })
}

// otherUser returns a job outside of the rollback that would follow a change of the object, or "".
func (p *rollbackPlanner) otherUser(ref kube.Ref) string {
	for _, id := range p.n.users[ref] {
		if o := p.n.Workload(id); !o.RunsOnce() && (o.Project != p.Project || p.Only != nil && !slices.Contains(p.Only, id)) {
			return id
		}
	}
	return ""
}

// PreviousVersion returns the newest version of a workload's job that has another pod template or other
// images than the current one. As in Kubernetes, a restart counts as a rollout, so it does not go past one.
func (d *Deployer) PreviousVersion(ctx context.Context, w *Workload) (api.ProjectJobVersion, error) {
	p, err := d.openRollback(ctx, RollbackRequest{Namespace: w.Job.Namespace, Project: w.Project})
	if err != nil {
		return api.ProjectJobVersion{}, err
	}
	versions, err := d.jobVersions(ctx, w.Job.Namespace, w.Job.ID)
	var current *kube.Object
	for i := 0; i < len(versions) && err == nil; i++ {
		var o *kube.Object
		if o, err = p.manifestOf(ctx, p.n.Workload(w.Job.ID), origin(versions, versions[i])); i == 0 {
			current = o
		}
		if err == nil && hasOtherPods(versions[i], versions[0], o, current) {
			return api.ProjectJobVersion{Version: versions[i].Version, CreateIndex: versions[i].CreateIndex}, nil
		}
		if err == nil && i > 0 && isRestart(versions[i], versions[i-1]) {
			err = cluster.Errorf(cluster.CodeRejected, "the last rollout of %s only restarted its pods, so there is nothing to undo: "+
				"pass --to-revision with a number from `cluster project history -namespace %s %s`", w.Ref, w.Job.Namespace, w.Project)
		}
	}
	if err == nil {
		err = cluster.Errorf(cluster.CodeRejected, "%s has no earlier pod template to roll back to: apply the earlier manifest", w.Ref)
	}
	return api.ProjectJobVersion{}, err
}

// isRestart reports whether the version after replaces the pods without a change, even of their Secrets.
func isRestart(before, after *cluster.Job) bool {
	return before.Meta[project.MetaRevision] != after.Meta[project.MetaRevision] && hasSameTasks(before, after)
}

func hasSameTasks(a, b *cluster.Job) bool {
	tasksOf := func(job *cluster.Job) *cluster.Job {
		return &cluster.Job{TaskGroups: []cluster.TaskGroup{{Tasks: job.TaskGroups[0].Tasks}}}
	}
	return cluster.Diff(tasksOf(a), tasksOf(b), false).Type == cluster.DiffNone
}

// hasOtherPods compares two versions of a job by their manifests, or by their tasks if one of those is nil.
func hasOtherPods(a, b *cluster.Job, manifestA, manifestB *kube.Object) bool {
	if manifestA == nil || manifestB == nil {
		return !hasSameTasks(a, b)
	}
	return !manifestA.SameTemplate(manifestB) ||
		!slices.EqualFunc(project.JobImages(a), project.JobImages(b), func(a, b project.Image) bool { return a.Reference == b.Reference })
}

// RollBack stores the earlier objects, and then updates the jobs, under the namespace's lock. Its errors are
// those of Apply. After any error, a new plan completes the rollback.
func (d *Deployer) RollBack(ctx context.Context, plan *Rollback, o ApplyOptions) error {
	n := plan.Namespace
	change := func(ctx context.Context) error {
		if err := d.storeRollback(ctx, n); cluster.CodeOf(err) == cluster.CodeForbidden {
			for _, id := range plan.Jobs {
				plan.Warnings = append(plan.Warnings, UnrestoredWarning(id))
			}
		} else if err != nil {
			return err
		}
		return d.engine(n, n.source.Project).RollBack(ctx, plan.Rollback, deploy.ApplyOptions{Detach: o.Detach, Timeout: o.Timeout})
	}
	err := d.withLocks(ctx, []*Namespace{n}, change)
	if failed, notReady := errors.AsType[*deploy.StartError](err); notReady {
		return &NotReadyError{n, failed}
	}
	return err
}

func (d *Deployer) storeRollback(ctx context.Context, n *Namespace) error {
	if len(n.store.read) == 0 { // the token may not read the objects
		return nil
	}
	a := applier{Deployer: d, plan: &Plan{Namespaces: []*Namespace{n}}}
	if err := a.prepare(ctx); err != nil {
		return err
	}
	return a.store(ctx, func(*kube.Object) bool { return true })
}
