// This file hides the format of a destination from the code that writes and deletes backups.

package autobackup

import (
	"context"
	"io"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
)

// backupWriter writes and deletes the backups of one volume in one destination. The exported methods are
// those of [archive.Archive].
type backupWriter interface {
	List(ctx context.Context, keep func(archive.Backup) bool) ([]archive.Backup, error)
	Verify(ctx context.Context, name string) (volume.Sum, error)
	Location(name string) string
	Close()
	// write stores a backup with the name of volumePlan.backupName, and returns the size of its content.
	write(ctx context.Context, at time.Time, opts work.BackupOptions, progress func(int64)) (bytes int64, err error)
	// expire deletes listed backups, and what failed ones have left.
	expire(ctx context.Context, backups []archive.Backup) error
}

// writer opens the plan's destination. It makes no requests.
func (p volumePlan) writer(v cluster.Volume, node volumeSource, r *Restic) (_ backupWriter, err error) {
	w := archiveWriter{plan: p, volume: v, node: node}
	switch {
	case p.err != "":
		err = cluster.Errorf(cluster.CodeRejected, "%s", p.err)
	case p.block != nil:
		w.Archive, err = openBlock(*p.block)
	case isRestic(&p.destination):
		return newResticWriter(p, v, node, r), nil
	default:
		w.Archive, err = archive.Open(p.destination.Location, p.destination.Setting)
	}
	return w, err
}

// backupResult describes a backup that has been written.
type backupResult struct {
	bytes int64
	pause time.Duration // 0 if no task was paused
}

// write stores a backup with the settings of the plan's policy. ticket can be nil.
func (p volumePlan) write(ctx context.Context, to backupWriter, at time.Time, ticket *work.PauseTicket,
	progress func(int64)) (backupResult, error) {
	var paused atomic.Int64 // a canceled backup can outlive its call
	opts := work.BackupOptions{MaxPause: p.policy.MaxPause, Pause: ticket, Paused: func(d time.Duration) { paused.Store(int64(d)) }}
	if len(p.policy.Exclude.List()) > 0 {
		opts.Exclude = p.policy.Exclude.Matches
	}
	bytes, err := to.write(ctx, at, opts, progress)
	return backupResult{bytes, time.Duration(paused.Load())}, err
}

// archiveWriter implements backupWriter.
type archiveWriter struct {
	*archive.Archive
	plan   volumePlan
	volume cluster.Volume
	node   volumeSource
}

func (w archiveWriter) write(ctx context.Context, at time.Time, opts work.BackupOptions, progress func(int64)) (int64, error) {
	if err := markReplacement(ctx, w.Archive, w.volume, w.plan.predecessors); err != nil {
		return 0, err
	}
	sum, err := w.SaveEncrypted(ctx, w.plan.backupName(w.volume, at), w.plan.destination.Recipients, func(to io.Writer) error {
		return w.node.ArchiveVolume(ctx, w.volume, io.MultiWriter(to, &byteCounter{report: progress}), opts)
	})
	return sum.Bytes, err
}

func (w archiveWriter) expire(ctx context.Context, backups []archive.Backup) error {
	for _, b := range backups {
		if err := w.Remove(ctx, b.Name); err != nil {
			return err
		}
	}
	return nil
}
