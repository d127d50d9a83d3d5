// This file carries out a plan.

package kubedeploy

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
)

// ApplyOptions are the choices that do not affect a plan.
type ApplyOptions struct {
	Detach  bool          // wait only for hooks, and for what a hook or a later wave follows
	Timeout time.Duration // limits each wait; 0 means no limit
	// DeferCleanup leaves what a rollback needs until Cleanup is called; see deploy.ApplyOptions.
	DeferCleanup bool
}

// NotReadyError lists the workloads of a namespace that have not become ready.
type NotReadyError struct {
	Namespace *Namespace
	*deploy.StartError
}

// Apply carries out a plan whose confirmations a user has agreed to. It waits for the locks of the
// namespaces, and holds them until it returns. The error can be a *NotReadyError or a *deploy.StaleError.
func (d *Deployer) Apply(ctx context.Context, plan *Plan, options ApplyOptions) error {
	return d.withLocks(ctx, plan.changedNamespaces(), applier{d, plan, options}.apply)
}

// prepare refuses a stale plan, and keeps the versions that it replaces.
func (a applier) prepare(ctx context.Context) error {
	for _, n := range a.plan.changedNamespaces() {
		if err := n.store.checkUnchanged(ctx); err != nil {
			return err
		}
	}
	for _, n := range a.plan.changedNamespaces() {
		if err := a.updateRevisions(ctx, n, false); err != nil {
			return err
		}
	}
	return nil
}

func (a applier) apply(ctx context.Context) error {
	if err := a.prepare(ctx); err != nil {
		return err
	}
	// Hooks are stored first, so that the next run knows which are due. Other workloads are stored only when
	// the hooks before them have succeeded, so that no later change deploys them early.
	for _, step := range []func() error{
		func() error { return a.store(ctx, (*kube.Object).IsHook) },
		func() error { return a.store(ctx, func(o *kube.Object) bool { return !o.Kind.IsWorkload() }) },
		func() error { return a.runStage(ctx, PreHooks, 0, true) },
		func() error { return a.runWaves(ctx) },
		func() error { return a.runStage(ctx, PostHooks, 0, true) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	if a.options.DeferCleanup {
		return nil
	}
	return a.finish(ctx)
}

// Cleanup completes a plan that was applied with ApplyOptions.DeferCleanup.
func (d *Deployer) Cleanup(ctx context.Context, plan *Plan) error {
	return d.withLocks(ctx, plan.changedNamespaces(), applier{Deployer: d, plan: plan}.cleanUp)
}

func (a applier) cleanUp(ctx context.Context) error {
	for _, n := range a.plan.Namespaces {
		for _, b := range n.Batches {
			if err := a.engine(n, b.Project).Cleanup(ctx, a.input(n, b.Project), b.Plan); err != nil {
				return err
			}
		}
	}
	return a.finish(ctx)
}

type applier struct {
	*Deployer
	plan    *Plan
	options ApplyOptions
}

func (a applier) count(stage Stage, wave int) (count int) {
	for _, n := range a.plan.Namespaces {
		count += lists.Count(n.Batches, func(b *Batch) bool { return b.Stage == stage && b.Wave == wave })
	}
	return count
}

func (a applier) store(ctx context.Context, selects func(*kube.Object) bool) error {
	for _, n := range a.plan.Namespaces {
		for _, c := range n.Changes {
			if c.New == nil || !selects(c.New) {
				continue
			}
			if err := n.store.Put(ctx, c.New); err != nil {
				return err
			}
		}
	}
	return nil
}

// runWaves stores and runs the workloads other than hooks. Each wave waits until the previous one is ready.
func (a applier) runWaves(ctx context.Context) error {
	var waves []int
	for _, n := range a.plan.Namespaces {
		for _, b := range n.Batches {
			if b.Stage == Workloads && !slices.Contains(waves, b.Wave) {
				waves = append(waves, b.Wave)
			}
		}
	}
	slices.Sort(waves)
	for i, wave := range waves {
		err := a.store(ctx, func(o *kube.Object) bool { return o.Kind.IsWorkload() && !o.IsHook() && o.Wave() <= wave })
		if err == nil {
			err = a.runStage(ctx, Workloads, wave, !a.plan.deletes && (!a.options.Detach || i < len(waves)-1 || a.count(PostHooks, 0) > 0))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// runStage submits all batches of a wave before it awaits any, because one can need another.
func (a applier) runStage(ctx context.Context, stage Stage, wave int, wait bool) error {
	passes := []bool{!wait} // whether each detaches
	if wait && stage == Workloads && a.count(stage, wave) > 1 {
		passes = []bool{true, false}
	}
	for i, detach := range passes {
		for _, n := range a.plan.Namespaces {
			for _, b := range n.Batches {
				if b.Stage != stage || b.Wave != wave {
					continue
				}
				if err := a.runBatch(ctx, n, b, detach, i == len(passes)-1); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// runBatch plans again if others, or earlier batches, have changed the project. last means that the batch
// is not run again.
func (a applier) runBatch(ctx context.Context, n *Namespace, b *Batch, detach, last bool) error {
	replan := false
	err := deploy.RetryStale(func() (err error) {
		if replan {
			if err = a.readFacts(ctx, n); err == nil {
				err = a.planBatch(ctx, n, b, a.plan.jobs)
			}
		}
		if replan = true; err != nil {
			return err
		}
		return a.engine(n, b.Project).Apply(ctx, a.input(n, b.Project), b.Plan,
			deploy.ApplyOptions{Confirmed: a.plan.Confirmations, Detach: detach, Timeout: a.options.Timeout, DeferCleanup: a.options.DeferCleanup})
	})
	b.submitted = true
	failed, notReady := errors.AsType[*deploy.StartError](err)
	if err != nil && !notReady || !last {
		return err
	}
	for _, o := range b.Objects {
		if !o.RunsOnce() || notReady && slices.ContainsFunc(failed.Failures, func(f deploy.Failure) bool { return f.Service == o.JobID }) {
			continue
		}
		if o.Started = !o.IsHook(); o.IsHook() {
			if err := a.readFacts(ctx, n); err != nil {
				return err
			}
			o.LastRun = n.jobs[o.JobID].JobModifyIndex
		}
		o.Due = slices.DeleteFunc(slices.Clone(o.Due), func(p kube.Phase) bool { return p.IsPre() == (b.Stage == PreHooks) })
		if err := n.store.Put(ctx, o); err != nil {
			return err
		}
	}
	if notReady {
		return &NotReadyError{n, failed}
	}
	return nil
}

func (a applier) finish(ctx context.Context) error {
	for _, n := range a.plan.Namespaces {
		if err := a.finishNamespace(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

// finishNamespace removes jobs and objects, and notes that the remaining jobs are up to date.
func (a applier) finishNamespace(ctx context.Context, n *Namespace) error {
	for _, r := range n.Removals {
		if err := a.remove(ctx, n, r); err != nil {
			return err
		}
	}
	if err := a.updateRevisions(ctx, n, true); err != nil {
		return err
	}
	for _, c := range n.Changes {
		var err error
		if c.New == nil {
			err = n.store.Delete(ctx, c.Old.Ref)
		} else {
			c.New.Affects = nil
			err = n.store.Put(ctx, c.New)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
