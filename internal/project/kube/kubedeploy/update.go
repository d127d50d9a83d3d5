// This file plans the scaling and the rolling restart of stored workloads.

package kubedeploy

import (
	"context"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
)

// PlanScale plans another count for scalable workloads. It replaces no pod.
func (d *Deployer) PlanScale(ctx context.Context, workloads []*Workload, count int) (*Plan, error) {
	return d.planUpdate(ctx, workloads, project.Request{}, func(n *Namespace, o *kube.Object) {
		n.counts[o.JobID], n.source.Cluster.Counts[o.JobID] = count, count
		n.replace(o.WithReplicas(count), kube.Scaled)
	})
}

// PlanRestart plans a rolling update that replaces all pods of the workloads. As in an apply, the tags of
// images that are always pulled are looked up again.
func (d *Deployer) PlanRestart(ctx context.Context, workloads []*Workload) (*Plan, error) {
	return d.planUpdate(ctx, workloads, project.Request{Recreate: true}, func(n *Namespace, o *kube.Object) {
		next := o.KeepingCount(n.source.Cluster.Counts[o.JobID])
		next.Applied = true
		n.replace(next, kube.Restarted)
	})
}

// planUpdate calls edit with the stored object of each workload. There must be one, and all must be in one
// namespace.
func (d *Deployer) planUpdate(ctx context.Context, workloads []*Workload, jobs project.Request, edit func(*Namespace, *kube.Object)) (*Plan, error) {
	namespace := workloads[0].Job.Namespace
	n, stored, err := d.open(ctx, namespace)
	if err == nil {
		n.source.Cluster.NamespaceLabels, err = d.namespaceLabels(ctx, nil)
	}
	if err != nil {
		return nil, err
	}
	n.source.Objects, n.counts = stored, map[string]int{}
	for _, w := range workloads {
		switch job, exists := n.jobs[w.Job.ID]; {
		case n.object(w.Ref) == nil || !exists:
			return nil, cluster.Errorf(cluster.CodeNotFound, "the manifest of %s is not stored, or the token may not read it: apply it first", w.Ref)
		case job.Stop:
			return nil, cluster.Errorf(cluster.CodeRejected, "%s is stopped: apply it first", w.Ref)
		}
		edit(n, n.object(w.Ref))
	}
	problems := n.change(stored, n.source.Objects, n.Changes, nil)
	problems = slices.DeleteFunc(problems, func(p kube.Problem) bool { return p.Severity == kube.Warning || p.JobID == "" }) // apply has reported them
	if err := invalid(d.report(namespace, problems, false, false)); err != nil {
		return nil, err
	}
	plan := &Plan{Namespaces: []*Namespace{n}, jobs: jobs}
	return plan, d.planJobs(ctx, plan, nil)
}

// object returns nil if the namespace lacks the object.
func (n *Namespace) object(ref kube.Ref) *kube.Object {
	if i := slices.IndexFunc(n.source.Objects, func(o *kube.Object) bool { return o.Ref == ref }); i >= 0 {
		return n.source.Objects[i]
	}
	return nil
}

// replace adds a change that puts an object into the namespace.
func (n *Namespace) replace(o *kube.Object, action kube.Action) {
	n.Changes = append(n.Changes, kube.Change{Action: action, Old: n.object(o.Ref), New: o})
	n.source.Objects = withObject(n.source.Objects, o)
}

// withObject returns a sorted copy of the objects, in which o replaces any other version of itself.
func withObject(objects []*kube.Object, o *kube.Object) []*kube.Object {
	objects = append(slices.DeleteFunc(slices.Clone(objects), func(other *kube.Object) bool { return other.Ref == o.Ref }), o)
	kube.Sort(objects)
	return objects
}
