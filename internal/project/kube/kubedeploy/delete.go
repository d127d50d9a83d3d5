// This file plans the deletion of objects, and removes their jobs and volumes.

package kubedeploy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

// Selection selects stored objects of one namespace.
type Selection struct {
	Namespace string
	Matches   func(*kube.Object) bool
	// Named are selected by name, and so are deleted even if a project's deletion would keep them.
	Named []kube.Ref
	// Given are those of the user's manifests, which name volumes even if they are no longer stored.
	Given []*kube.Object
	// Project is set if the whole project is selected, with the volumes of objects that were deleted earlier.
	Project string
	// AllClaims also selects the volumes that are left of deleted claims and StatefulSets.
	AllClaims bool

	whole bool // see WholeNamespace
}

// WholeNamespace selects the objects of all projects in a namespace. A plan asks before it deletes them.
func WholeNamespace(name string) Selection {
	return Selection{Namespace: name, Matches: func(*kube.Object) bool { return true }, AllClaims: true, whole: true}
}

// confirmations returns the question before a whole namespace loses its objects.
func (s Selection) confirmations(deleted []*kube.Object) []project.Confirmation {
	var names []string
	for _, o := range deleted {
		if o.Kind != kube.Namespace {
			names = append(names, o.Ref.String())
		}
	}
	if !s.whole || len(names) == 0 {
		return nil
	}
	return []project.Confirmation{{Kind: project.ConfirmRemoveAll,
		Question: fmt.Sprintf("Delete the objects of all projects in namespace %q (%s)?", s.Namespace, strings.Join(names, ", "))}}
}

// Removal removes jobs and volumes of one project.
type Removal struct {
	Project string
	Plan    *project.Removal

	request deploy.DownRequest
}

// volumeFilter reports whether a project's volume is to be deleted.
type volumeFilter func(namespace, project, volume string) bool

// PlanDelete plans the deletion of objects and, with volumes, of their data. It writes nothing.
func (d *Deployer) PlanDelete(ctx context.Context, selections []Selection, volumes bool) (*Plan, error) {
	plan, removed := &Plan{deletes: true}, map[string][]*kube.Object{}
	labels, err := d.namespaceLabels(ctx, nil)
	if err != nil {
		return nil, err
	}
	for _, s := range selections {
		n, stored, err := d.open(ctx, s.Namespace)
		if err != nil {
			return nil, err
		}
		n.source.Cluster.NamespaceLabels = labels
		deleted, kept := chooseDeleted(stored, s, !volumes && n.hasData(stored))
		for _, o := range kept {
			d.warn(n.Name, "%s is kept, because %s: to delete it too, run `cluster kube delete -n %s %[1]s`", o.Ref, keepReason(o), n.Name)
		}
		if len(deleted)+len(kept) < len(stored) && slices.ContainsFunc(deleted, func(o *kube.Object) bool { return o.Kind == kube.Namespace }) {
			d.warn(n.Name, "the other objects in the namespace stay: list them with `cluster kube get -n %s`", n.Name)
		}
		d.removeObjects(n, stored, deleted)
		plan.Confirmations = append(plan.Confirmations, s.confirmations(deleted)...)
		plan.Namespaces, removed[n.Name] = append(plan.Namespaces, n), deleted
	}
	var filter volumeFilter
	if volumes {
		filter = func(namespace, name, volume string) bool {
			i := slices.IndexFunc(selections, func(s Selection) bool { return s.Namespace == namespace })
			return selections[i].deletesVolume(name, volume, removed[namespace], plan.Namespaces[i].source.Objects)
		}
	}
	return plan, d.planJobs(ctx, plan, filter)
}

// chooseDeleted keeps a chart's Secrets if data stays.
func chooseDeleted(stored []*kube.Object, s Selection, dataStays bool) (deleted, kept []*kube.Object) {
	for _, o := range stored {
		switch {
		case !s.Matches(o):
		case (o.IsKept() && o.Kind != kube.Namespace || o.UnlocksData(dataStays)) && !slices.Contains(s.Named, o.Ref):
			kept = append(kept, o)
		default:
			deleted = append(deleted, o)
		}
	}
	return deleted, kept
}

// deletesVolume reports whether a volume that the project has created goes with the deleted objects. That of a
// remaining claim does so only by name, whichever project first used it.
func (s Selection) deletesVolume(project, volume string, deleted, remaining []*kube.Object) bool {
	has := func(o *kube.Object) bool { return o.HasVolume(volume) }
	return slices.Contains(s.Named, kube.ClaimOf(volume)) || !slices.ContainsFunc(remaining, has) &&
		(s.AllClaims || s.Project == project || slices.ContainsFunc(deleted, has) || slices.ContainsFunc(s.Given, has))
}

func keepReason(o *kube.Object) string {
	if o.IsKept() {
		return "its resource policy is keep"
	}
	return "the data in the volumes may need its passwords"
}

var onlyRead = []kube.Kind{kube.ConfigMap, kube.Secret, kube.ServiceAccount, kube.Claim, kube.PersistentVolume, kube.LimitRange, kube.RuntimeClass}

// removeObjects updates the jobs that lose a Service, a route or a policy. As in Kubernetes, pods keep
// running without an object that they only read.
func (d *Deployer) removeObjects(n *Namespace, stored, deleted []*kube.Object) {
	remaining := slices.DeleteFunc(slices.Clone(stored), func(o *kube.Object) bool { return slices.Contains(deleted, o) })
	var changes, followed []kube.Change
	for _, o := range deleted {
		c := kube.Change{Action: kube.Deleted, Old: o}
		if changes = append(changes, c); !slices.Contains(onlyRead, o.Kind) {
			followed = append(followed, c)
		}
	}
	followed = append(followed, closedRoutes(n.source, stored, deleted)...)
	d.report(n.Name, slices.DeleteFunc(n.change(stored, remaining, changes, followed), func(p kube.Problem) bool { return p.JobID != "" }), true, true)
	users := n.source.Run(project.Record{}).Users
	isUpdated := func(id string) bool {
		return slices.ContainsFunc(n.Batches, func(b *Batch) bool { return slices.Contains(b.jobIDs(), id) })
	}
	for _, c := range changes {
		if ids := slices.DeleteFunc(users[c.Old.Ref], isUpdated); len(ids) > 0 && c.Old.Kind != kube.ServiceAccount {
			d.warn(n.Name, "%s is still used by %s, whose pods keep what they have: supply it again before their next change", c.Old.Ref, strings.Join(ids, ", "))
		}
	}
}

// planRemovals covers the projects of the removed workloads and, with volumes, all that have a record.
func (d *Deployer) planRemovals(ctx context.Context, n *Namespace, volumes volumeFilter) error {
	removed := map[string][]string{} // the objects of the jobs, by project
	for _, c := range n.Changes {
		if c.New == nil && c.Old.Kind.IsWorkload() {
			removed[c.Old.Project] = append(removed[c.Old.Project], c.Old.Ref.String())
		}
	}
	if volumes != nil && !n.Missing {
		prefix := project.RecordPath(kube.EngineName(""))
		records, _, err := d.Client.Variables(ctx, api.Query{Namespace: n.Name, Prefix: prefix})
		if err != nil {
			return fmt.Errorf("list projects: %w", err)
		}
		for _, v := range records {
			if name := cluster.VariableText(strings.TrimPrefix(v.Path, prefix)); !strings.Contains(name, "/") && removed[name] == nil {
				removed[name] = nil
			}
		}
	}
	for _, name := range sortedKeys(removed) {
		engine, r := d.engine(n, name), &Removal{Project: name}
		if err := engine.Load(ctx); err != nil {
			return err
		}
		r.request.KeepJobs = slices.DeleteFunc(engine.JobIDs(), func(id string) bool { // this includes the jobs that a CronJob has launched
			return slices.Contains(removed[name], n.jobs[id].Meta[cluster.MetaKubeObject])
		})
		own := engine.Record().Volumes
		r.request.KeepVolumes = slices.DeleteFunc(slices.Clone(own), func(volume string) bool { return volumes != nil && volumes(n.Name, name, volume) })
		// With the volumes, the record of a project that has none goes too.
		r.request.Volumes = len(r.request.KeepVolumes) < len(own) || volumes != nil && len(own) == 0 && len(removed[name]) > 0
		if len(removed[name]) == 0 && !r.request.Volumes {
			continue
		}
		var err error
		if r.Plan, err = engine.PlanDown(ctx, r.request); err != nil {
			return err
		}
		n.Removals = append(n.Removals, r)
	}
	return nil
}

// remove never removes a job that the plan has not listed, unless a listed one has launched it since.
func (a applier) remove(ctx context.Context, n *Namespace, r *Removal) error {
	engine, planned := a.engine(n, r.Project), r.Plan.Jobs
	return deploy.RetryStale(func() error {
		if err := engine.Load(ctx); err != nil {
			return err
		}
		r.request.KeepJobs = slices.DeleteFunc(engine.JobIDs(), func(id string) bool {
			parent, _, _ := strings.Cut(id, "/")
			return slices.Contains(planned, parent) || slices.Contains(planned, id)
		})
		plan, err := engine.PlanDown(ctx, r.request)
		if err != nil {
			return err
		}
		return engine.Down(ctx, plan, a.plan.Confirmations)
	})
}
