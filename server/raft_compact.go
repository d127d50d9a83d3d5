// This file compacts the Raft log by size. Raft itself takes a snapshot and trims its log only
// after a number of entries, however large they are.

package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/internal/raftstore"
)

// compactRetryDelay is the delay after a failed snapshot.
const compactRetryDelay = 10 * time.Second

// logLimits returns the log size that triggers a snapshot, and how much of the log to keep for
// followers that lag. Both grow with the state, so that a snapshot never writes more than the
// entries that it replaces.
func logLimits(snapshotSize int64) (limit, keep int64) {
	limit = max(raftstore.MinLogLimit, snapshotSize*3/2)
	return limit, limit / 3
}

// compactBySize trims the log whenever it exceeds its limit, until ctx is done.
func (r *raftNode) compactBySize(ctx context.Context, log *slog.Logger) {
	for {
		select {
		case <-r.logs.Oversized():
		case <-ctx.Done():
			return
		}
		if err := r.compact(); err != nil {
			log.Warn("cannot trim the Raft log; it keeps growing until a retry succeeds", "err", err)
			timeutil.Sleep(ctx, compactRetryDelay)
		}
	}
}

func (r *raftNode) compact() error {
	limit, keep := logLimits(r.snapshotSize.Load())
	estimate := r.logs.Size()
	if estimate <= limit {
		return nil
	}
	_, size, all, err := r.logs.MeasureTail(limit)
	if err != nil {
		return fmt.Errorf("read log: %w", err)
	}
	if !all {
		var count uint64
		if count, size, _, err = r.logs.MeasureTail(keep); err != nil {
			return fmt.Errorf("read log: %w", err)
		}
		if err := r.snapshotKeeping(max(count, 1)); err != nil {
			return err
		}
	}
	r.logs.AddSize(size - estimate)
	return nil
}

// snapshotKeeping takes a snapshot, and removes the entries that it covers except the newest ones.
func (r *raftNode) snapshotKeeping(entries uint64) error {
	usual, err := r.setTrailingLogs(entries)
	if err != nil {
		return err
	}
	err = r.raft.Snapshot().Error()
	if _, restore := r.setTrailingLogs(usual); err != nil || restore != nil {
		return fmt.Errorf("take snapshot: %w", errors.Join(err, restore))
	}
	if snapshots, err := r.snapshots.List(); err == nil && len(snapshots) > 0 {
		r.snapshotSize.Store(snapshots[0].Size)
	}
	return nil
}

// setTrailingLogs sets how many entries Raft keeps after a snapshot, and returns the previous value.
func (r *raftNode) setTrailingLogs(entries uint64) (previous uint64, err error) {
	r.configMu.Lock()
	defer r.configMu.Unlock()
	settings := r.raft.ReloadableConfig()
	previous, settings.TrailingLogs = settings.TrailingLogs, entries
	return previous, r.raft.ReloadConfig(settings)
}
