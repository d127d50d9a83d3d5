// This file builds images, and records them.

package deploy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
)

// Build builds the image of a service, and records it for the next deployment. It holds the project's
// lock only for the latter.
func (e *Engine) Build(ctx context.Context, builder Builder, service string) error {
	node, err := e.ImageNode(ctx, cluster.ID{})
	if err != nil {
		return err
	}
	built, err := builder.Build(ctx, service, node)
	if err != nil {
		return err
	}
	return e.withLock(ctx, func(ctx context.Context) error {
		if err := e.pinBuilds(ctx, &e.record, node, built); err != nil {
			return err
		}
		e.warnOfPrune(e.removeUnusedImages(ctx, KeptImageTags)) // each build has its own tag
		return e.saveRecord(ctx)
	})
}

// pinBuilds makes a record use the images that a Builder has returned.
func (e *Engine) pinBuilds(ctx context.Context, record *project.Record, node cluster.ID, built map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(built)) {
		image, err := e.resolveImage(ctx, node, built[name], nil)
		if err != nil {
			return fmt.Errorf("look up the built image %s: %w", built[name], err)
		}
		image.Content = "" // the tag names it
		record.Images[name] = image
		record.NotePushed(image.Reference)
		e.emit(StepDone{ImageBuilt, image.Reference})
	}
	return nil
}

// buildImages runs the plan's builds, and completes the plan with their results. The stored record
// lists each image at once, so that it is removed eventually, but pins none unless all builds succeed.
func (a *applier) buildImages(ctx context.Context) error {
	if len(a.plan.Builds) == 0 {
		return nil
	}
	all := map[string]string{}
	for _, source := range a.plan.Builds {
		built, err := a.in.Builder.Build(ctx, source.Service, a.plan.ImageNode)
		maps.Copy(all, built)
		for _, reference := range slices.Sorted(maps.Values(built)) {
			a.record.Pushed = lists.AppendUnique(a.record.Pushed, reference)
		}
		if err := cmp.Or(err, a.saveRecord(ctx)); err != nil {
			return err
		}
	}
	a.plan.RecordDigest = a.record.Digest()
	if err := a.pinBuilds(ctx, &a.plan.Record, a.plan.ImageNode, all); err != nil {
		return err
	}
	for _, source := range a.plan.Builds {
		if reference := all[source.Name]; reference != "" && source.Inputs != "" {
			a.plan.Record.BuildInputs[reference] = source.Inputs
		}
	}
	replan := func(ctx context.Context) error { return a.replanJobs(ctx, a.in, a.plan) }
	return runSteps(ctx, a.LoadJobs, replan, a.checkPlan)
}
