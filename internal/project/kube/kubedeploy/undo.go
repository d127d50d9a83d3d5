// This file undoes a plan that has failed. Secrets and claims always stay. Services, routes and policies return
// to what the earlier pods need, unless the plan changes a route's protection: then all of them stay.

package kubedeploy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
)

// isPending reports whether the plan changes the object, or completes an earlier change of it.
func isPending(c kube.Change) bool {
	return c.New != nil && (c.Action != kube.Unchanged || len(c.New.Affects) > 0)
}

// pending returns the objects of the namespace's pending changes that match.
func (n *Namespace) pending(matches func(kube.Ref) bool) (refs []string) {
	for _, c := range n.Changes {
		if isPending(c) && matches(c.New.Ref) {
			refs = append(refs, c.New.Ref.String())
		}
	}
	return refs
}

func (n *Namespace) changedProtection() []string {
	return n.pending(func(ref kube.Ref) bool { return n.protects[ref] })
}

// PlanUndo plans the rollback of a project's jobs after a plan for one namespace has failed. Restore
// completes that rollback. It removes the values of Secrets from r.LiveItems.
func (d *Deployer) PlanUndo(ctx context.Context, failed *Plan, name string, r deploy.RollbackRequest) (*deploy.Rollback, error) {
	n := failed.Namespaces[0]
	r.Secrets = kube.SecretItems(n.Objects())
	for _, items := range r.LiveItems {
		maps.DeleteFunc(items, func(key, _ string) bool { _, isSecret := r.Secrets[key]; return isSecret })
	}
	if changed := n.changedProtection(); len(changed) > 0 {
		plan, err := d.PlanRollback(ctx, RollbackRequest{Namespace: n.Name, Project: name, RollbackRequest: r})
		if err != nil {
			return nil, err
		}
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("Secrets, Services, routes and policies keep their new content, because a protected route has changed (%s)",
			strings.Join(changed, ", ")))
		return plan.Rollback, nil
	}
	plan, err := d.engine(n, name).PlanRollback(ctx, r)
	if changed := n.pending(func(ref kube.Ref) bool { return ref.Kind == kube.Secret }); err == nil && len(changed) > 0 {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("Secrets keep their new values, also for the earlier pods (%s)", strings.Join(changed, ", ")))
	}
	return plan, err
}

// Restore returns the stored objects to what they were before a plan failed and its jobs were rolled back, so
// that no later change deploys the failed version. kept has the IDs of the jobs that were not rolled back.
func (d *Deployer) Restore(ctx context.Context, plan *Plan, kept []string) error {
	return d.withLocks(ctx, plan.changedNamespaces(), func(ctx context.Context) error { return applier{Deployer: d, plan: plan}.restore(ctx, kept) })
}

func (a applier) restore(ctx context.Context, kept []string) (err error) {
	for _, n := range a.plan.Namespaces {
		for _, c := range n.undoneChanges(kept) {
			if c.Old != nil {
				err = n.store.Put(ctx, c.Old)
			} else if n.store.has(c.New.Ref) {
				err = n.store.Delete(ctx, c.New.Ref)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// undoneChanges selects the changes for Restore. New workloads stay, because they have a job, and so does the
// state of what runs once. If any job is kept, only the other workloads are restored.
func (n *Namespace) undoneChanges(kept []string) []kube.Change {
	keepsRoutes := len(n.changedProtection()) > 0
	return slices.DeleteFunc(slices.Clone(n.Changes), func(c kube.Change) bool {
		switch o := c.New; {
		case o == nil || c.Action == kube.Unchanged:
			return true
		case o.Kind.IsWorkload():
			return c.Old == nil || o.RunsOnce() || slices.Contains(kept, o.JobID)
		default:
			return len(kept) > 0 || o.Kind == kube.Secret || o.HasData() || keepsRoutes && (o.Kind != kube.ConfigMap || n.protects[o.Ref])
		}
	})
}
