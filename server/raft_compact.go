package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/server/planner"
)

// This file compacts the Raft log by size. Raft itself takes a snapshot and trims its log only
// after a number of entries, however large they are.

const (
	// minLogLimit is the size of all entries above which the log is trimmed. The file takes two to
	// three times as much. It does not shrink, but its pages are reused.
	minLogLimit = 12 << 20
	// compactRetryDelay is the delay after a failed snapshot.
	compactRetryDelay = 10 * time.Second
)

// logLimits returns the log size that triggers a snapshot, and how much of the log to keep for
// followers that lag. Both grow with the state, so that a snapshot never writes more than the
// entries that it replaces.
func logLimits(snapshotSize int64) (limit, keep int64) {
	limit = max(minLogLimit, snapshotSize*3/2)
	return limit, limit / 3
}

// addSize adds to the estimated size of the log.
func (l *logStore) addSize(bytes int64) {
	if l.size.Add(bytes) > minLogLimit {
		select {
		case l.oversized <- struct{}{}:
		default:
		}
	}
}

// measureTail returns the number and size of the newest entries that fit into limit bytes, and
// whether these are all entries.
func (l *logStore) measureTail(limit int64) (count uint64, size int64, all bool, err error) {
	last, err := l.LastIndex()
	for ; err == nil && count < last; count++ {
		var entry raft.Log
		if err = l.GetLog(last-count, &entry); err != nil {
			break
		}
		if size+int64(len(entry.Data)) > limit {
			return count, size, false, nil
		}
		size += int64(len(entry.Data))
	}
	if errors.Is(err, raft.ErrLogNotFound) {
		err = nil
	}
	return count, size, true, err
}

// compactBySize trims the log whenever it exceeds its limit, until ctx is done.
func (r *raftNode) compactBySize(ctx context.Context, log *slog.Logger) {
	for {
		select {
		case <-r.logs.oversized:
		case <-ctx.Done():
			return
		}
		if err := r.compact(); err != nil {
			log.Warn("cannot trim the Raft log; it keeps growing until a retry succeeds", "err", err)
			planner.Pause(ctx, compactRetryDelay)
		}
	}
}

func (r *raftNode) compact() error {
	limit, keep := logLimits(r.snapshotSize.Load())
	estimate := r.logs.size.Load()
	if estimate <= limit {
		return nil
	}
	_, size, all, err := r.logs.measureTail(limit)
	if err != nil {
		return fmt.Errorf("read log: %w", err)
	}
	if !all {
		var count uint64
		if count, size, _, err = r.logs.measureTail(keep); err != nil {
			return fmt.Errorf("read log: %w", err)
		}
		if err := r.snapshotKeeping(max(count, 1)); err != nil {
			return err
		}
	}
	r.logs.addSize(size - estimate)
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
