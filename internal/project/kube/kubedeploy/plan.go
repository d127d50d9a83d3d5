// This file plans the application of manifests.

package kubedeploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

// Request is what to apply.
type Request struct {
	Objects  map[string][]*kube.Object // by namespace
	Problems []kube.Problem            // from loading them
	kube.MergeOptions
	// Jobs has the options for the engine's plans, other than their services.
	Jobs project.Request
	// CreateNamespaces creates the missing namespaces while planning, because a dry run needs them.
	CreateNamespaces bool
}

// Plan has the steps for all namespaces.
type Plan struct {
	Namespaces []*Namespace
	// Confirmations must be agreed to before the plan is applied.
	Confirmations []project.Confirmation

	jobs    project.Request
	deletes bool // it waits for no workload that only follows, so that a deletion also completes during an outage
}

// HasChanges reports whether the plan changes an object or a job.
func (p *Plan) HasChanges() bool {
	return slices.ContainsFunc(p.Namespaces, func(n *Namespace) bool {
		return slices.ContainsFunc(n.Changes, func(c kube.Change) bool { return c.Action != kube.Unchanged }) ||
			slices.ContainsFunc(n.Batches, func(b *Batch) bool { return b.Plan == nil || b.Plan.HasChanges() })
	})
}

// Plan compares manifests with the cluster. It writes nothing but namespaces. The error is usually an
// *InvalidError.
func (d *Deployer) Plan(ctx context.Context, r Request) (*Plan, error) {
	plan, err := d.plan(ctx, r)
	if !errors.As(err, new(foreignObjectError)) {
		return plan, err
	}
	// A plan without the foreign objects finds the other opt-ins and the allowances, whose advice is not
	// fatal. Its other problems can result from the missing objects.
	problems := []project.Problem{{Text: err.Error(), OptIn: string(api.OptInOtherProjects), Fatal: true}}
	trial := *d
	trial.skipsForeign, trial.OnEvent = true, func(string, deploy.Event) {}
	_, err = trial.plan(ctx, r)
	if found, is := errors.AsType[*InvalidError](err); is {
		problems = append(problems, slices.DeleteFunc(found.Problems, func(p project.Problem) bool { return p.Fatal && p.OptIn == "" })...)
	}
	return nil, invalid(problems)
}

func (d *Deployer) plan(ctx context.Context, r Request) (*Plan, error) {
	plan := &Plan{jobs: r.Jobs}
	fatal := d.report("", r.Problems, false, r.Accept)
	if err := d.checkServers(ctx); err != nil {
		return nil, err
	}
	labels, err := d.namespaceLabels(ctx, r.Objects)
	if err != nil {
		return nil, err
	}
	for _, name := range sortedKeys(r.Objects) {
		n, stored, err := d.open(ctx, name)
		if err != nil {
			return nil, err
		}
		n.source.Cluster.NamespaceLabels = labels
		r.HasData, r.NamespaceLabels = n.hasData(stored), labels[name]
		if r.Gateways, err = d.foreignGateways(ctx, r.Objects[name], sortedKeys(labels)); err != nil {
			return nil, err
		}
		merged := kube.Merge(stored, r.Objects[name], r.MergeOptions)
		problems := n.change(stored, merged.Objects, merged.Changes, merged.Changes)
		fatal = append(fatal, d.report(name, slices.Concat(merged.Problems, problems), false, false)...)
		plan.Namespaces, plan.Confirmations = append(plan.Namespaces, n), append(plan.Confirmations, confirmPruning(merged.Changes, r.Origin)...)
	}
	if len(fatal) > 0 {
		return nil, invalid(fatal)
	}
	for _, n := range plan.Namespaces {
		if n.Missing && r.CreateNamespaces {
			if err := d.createNamespace(ctx, n); err != nil {
				return nil, err
			}
		}
		refused, err := d.checkHosts(ctx, n)
		if err != nil {
			return nil, err
		}
		fatal = append(fatal, d.report(n.Name, refused, false, false)...)
	}
	if len(fatal) > 0 {
		return nil, invalid(fatal)
	}
	return plan, d.planJobs(ctx, plan, nil)
}

func (d *Deployer) checkServers(ctx context.Context) error {
	const neededLevel = 2
	features, _, err := d.Client.JobFeatures(ctx, api.Query{})
	if cluster.CodeOf(err) == cluster.CodeRejected { // the client's namespace has yet to be created
		features, _, err = d.Client.JobFeatures(ctx, api.Query{Namespace: cluster.DefaultNamespace})
	}
	switch code := cluster.CodeOf(err); {
	case err == nil && features.ServerLevel < neededLevel, code == cluster.CodeNotFound:
		return cluster.Errorf(cluster.CodeRejected, "apply manifests: a server of this cluster is too old for Kubernetes workloads: upgrade all agents first")
	case code == cluster.CodeForbidden: // the servers then refuse the jobs
		return nil
	}
	return err
}

func (d *Deployer) createNamespace(ctx context.Context, n *Namespace) error {
	if err := d.Client.WriteNamespace(ctx, cluster.Namespace{Name: n.Name}); err != nil {
		return fmt.Errorf("create namespace %q: %w", n.Name, err)
	}
	n.Missing = false
	return d.readFacts(ctx, n)
}

// change makes objects the content of the namespace, and chooses the batches. Jobs follow only the changes
// in followed. It returns the problems of the result.
func (n *Namespace) change(stored, objects []*kube.Object, changes, followed []kube.Change) []kube.Problem {
	n.source.Objects = stored
	before := n.source.Run(project.Record{})
	n.source.Objects, n.Changes, n.users = objects, changes, before.Users
	after := n.source.Run(project.Record{})
	for _, c := range changes {
		if c.New == nil {
			continue
		}
		c.New.Accepted = after.Accepted[c.New.Ref] // not for a protection that it loses later
		if c.New.IsHook() && (c.Old == nil || len(c.Old.Due) == 0) && len(c.New.Due) > 0 {
			c.New.LastRun = n.jobs[c.New.JobID].JobModifyIndex
		}
	}
	n.Batches = chooseBatches(objects, append(noteAffected(followed, before.Users, after.Users), sortedKeys(n.counts)...), n.jobs, n.failed)
	n.protects = after.Protects
	return slices.Concat(relevantProblems(after.Problems, n.Batches), n.unreachedJobs(followed, after.Users), n.stoppedJobs(followed, after.Users))
}

// stoppedJobs warns of the stopped jobs that do not get a change of their protection. Starting a job does not
// translate its objects again.
func (n *Namespace) stoppedJobs(changes []kube.Change, users map[kube.Ref][]string) (problems []kube.Problem) {
	for _, c := range changes {
		if c.New == nil || c.Action == kube.Unchanged || !n.protects[c.New.Ref] && c.New.Kind != kube.NetworkPolicy {
			continue
		}
		for _, id := range users[c.New.Ref] {
			if o := n.Workload(id); n.jobs[id].Stop && !o.RunsOnce() && !o.Applied {
				problems = append(problems, kube.Problem{Position: c.New.Position(c.New.Root.Line), Key: c.New.Ref.String(),
					Text: fmt.Sprintf("%s is stopped, and `job start` or `project start` would run it without this change of its protection: apply its manifest to start it", o.Ref)})
			}
		}
	}
	return problems
}

// unreachedJobs warns of the running Jobs that a changed NetworkPolicy selects. An update would run them again.
func (n *Namespace) unreachedJobs(changes []kube.Change, users map[kube.Ref][]string) (problems []kube.Problem) {
	for _, c := range changes {
		if c.New == nil || c.New.Kind != kube.NetworkPolicy || c.Action == kube.Unchanged {
			continue
		}
		for _, id := range sortedKeys(n.jobs) {
			job := n.jobs[id]
			owner := cmp.Or(job.ParentID, id)
			if o := n.Workload(owner); job.Status == cluster.JobStatusRunning && slices.Contains(users[c.New.Ref], owner) && !job.Periodic && (o.Kind == kube.Job || o.Kind == kube.CronJob) {
				problems = append(problems, kube.Problem{Position: c.New.Position(c.New.Root.Line), Key: c.New.Ref.String(),
					Text: fmt.Sprintf("the running pods of %s keep their old policy: wait for them, or end them with `cluster job stop -namespace %s %s`", o.Ref, n.Name, id)})
			}
		}
	}
	return problems
}

// hasData reports whether data can outlast the objects.
func (n *Namespace) hasData(objects []*kube.Object) bool {
	return len(n.source.Cluster.Volumes) > 0 || slices.ContainsFunc(objects, (*kube.Object).HasExternalData)
}

// confirmPruning asks before pruning what may belong to another application with the same project name.
func confirmPruning(changes []kube.Change, origin string) []project.Confirmation {
	var foreign []string
	for _, c := range changes {
		if c.Action == kube.Pruned && c.Old.Origin != "" && c.Old.Origin != origin {
			foreign = append(foreign, fmt.Sprintf("%s (from %s)", c.Old.Ref, c.Old.Origin))
		}
	}
	if len(foreign) == 0 {
		return nil
	}
	return []project.Confirmation{{Kind: project.ConfirmOrigin, Question: "Prune objects that were applied from another directory: " + strings.Join(foreign, ", ") + "?"}}
}

// planJobs makes the engine's plans. volumes selects those to delete, and can be nil.
func (d *Deployer) planJobs(ctx context.Context, plan *Plan, volumes volumeFilter) error {
	var fatal []project.Problem
	for _, n := range plan.Namespaces {
		if err := d.warnOfScaling(ctx, n); err != nil {
			return err
		}
		for _, b := range n.Batches {
			err := d.planBatch(ctx, n, b, plan.jobs)
			if found, ok := errors.AsType[*project.InvalidError](err); ok {
				if missing, ok := errors.AsType[*deploy.AllowanceError](err); ok {
					found.Problems = append(found.Problems, project.Problem{Text: missing.Advice()})
				}
				fatal = append(fatal, found.Problems...)
			} else if err != nil {
				return err
			} else if b.Plan != nil {
				plan.Confirmations = append(plan.Confirmations, b.Plan.Confirmations...)
			}
		}
		if err := d.planRemovals(ctx, n, volumes); err != nil {
			return err
		}
		for _, r := range n.Removals {
			plan.Confirmations = append(plan.Confirmations, r.Plan.Confirmations...)
		}
	}
	return invalid(fatal)
}

func (d *Deployer) input(n *Namespace, name string) deploy.Input {
	source := n.source
	source.Project = name
	return deploy.Input{Source: &source, CheckTasks: d.CheckTasks}
}

func (d *Deployer) planBatch(ctx context.Context, n *Namespace, b *Batch, request project.Request) (err error) {
	engine := d.engine(n, b.Project)
	if n.Missing {
		_, err = engine.Check(d.input(n, b.Project), b.jobIDs())
		return err
	}
	first := b.Objects[0]
	runAgain := first.IsHook() && n.jobs[first.JobID].JobModifyIndex == first.LastRun // or an interrupted run has started it
	request.Services, request.Recreate = b.jobIDs(), runAgain || request.Recreate && !b.submitted
	b.Plan, err = engine.Plan(ctx, d.input(n, b.Project), request)
	return err
}
