// This file keeps a move from waiting for a dead share.

package shares

import (
	"context"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/timeutil"
)

// copierExitTimeout is how long an attempt waits for its copier after killing it.
const copierExitTimeout = 2 * time.Second

// trackCopy keeps other attempts from starting until end has returned. stop calls end, and waits for it
// only briefly.
func (m *mover) trackCopy(end func()) (stop func()) {
	m.copying.Store(true)
	return func() {
		_ = new(diskio.Queue).Do(copierExitTimeout, func() error { // the next attempt reports a stuck copy
			end()
			m.copying.Store(false)
			return nil
		})
	}
}

// guarded runs a step that reads and writes the volume's files. It returns early when ctx is done or a
// share fails, because a system call on a dead share cannot be interrupted.
func (m *mover) guarded(ctx context.Context, v *cluster.Volume, step func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan error, 1)
	go func() { // the agent does not wait for it if it is stuck
		done <- step(ctx)
		cancel(nil)
	}()
	for timeutil.Sleep(ctx, recheckInterval) {
		if err := m.checkShares(ctx, v); err != nil {
			cancel(err)
		}
	}
	select {
	case err := <-done:
		return err
	default:
		return context.Cause(ctx)
	}
}

// checkShares checks the source and the target, as far as they are shares.
func (m *mover) checkShares(ctx context.Context, v *cluster.Volume) error {
	if v.Share != nil {
		if err := m.check(ctx); err != nil {
			return err
		}
	}
	move := v.ClassMove
	if move.Share == nil {
		return nil
	}
	r := request{Action: actionCheck, Share: move.Share, MountPoint: m.targetMountPoint(), VolumeID: v.ID, Directory: move.Directory}
	if err := m.slot.run(ctx, responseTimeout, r).err(); err != nil {
		return fmt.Errorf("use %s: %w", move.Share, err)
	}
	return nil
}
