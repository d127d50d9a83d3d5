// This file chooses the nodes that hold replicas of pushed images.

package planner

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// imageCheckInterval is the time between checks of image holders if the state does not change.
const imageCheckInterval = time.Minute

// replicateImages assigns enough nodes to hold each pushed image, until ctx is done.
func (p *Planner) replicateImages(ctx context.Context) error {
	for ctx.Err() == nil {
		now, sn := time.Now(), p.store.Snapshot()
		var swaps []state.MetaSwap
		nodes := slices.Collect(sn.Nodes())
		for image := range sn.Images(cluster.AllNamespaces) {
			next := *image
			next.Holders = scheduler.ImageHolders(image, nodes, now)
			if slices.Equal(next.Holders, image.Holders) {
				continue
			}
			swap, err := sn.PutImage(&next)
			if err != nil {
				return err
			}
			swaps = append(swaps, swap)
		}
		for some := range slices.Chunk(swaps, 100) {
			if _, err := p.config.Apply(ctx, &state.SwapMeta{At: now.UnixNano(), Swaps: some}); err != nil && cluster.CodeOf(err) != cluster.CodeConflict {
				return err
			}
		}
		PaceNodeScans(ctx, sn)
		Await(ctx, p.store, sn.Index(), now.Add(imageCheckInterval), nil, state.ImagesKey(), state.TableKey(state.Nodes))
	}
	return nil
}
