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
	// write stores a backup with the name of the plan's backupName, and returns the size of its content.
	write(ctx context.Context, p volumePlan, at time.Time, opts work.BackupOptions, progress func(int64)) (bytes int64, err error)
	// expire deletes listed backups, and what failed ones have left.
	expire(ctx context.Context, backups []archive.Backup) error
}

// writer opens the plan's destination. It makes no requests.
func (p volumePlan) writer(v cluster.Volume, node volumeSource, r *Restic) (_ backupWriter, err error) {
	w := archiveWriter{volume: v, node: node}
	switch {
	case p.err != "":
		err = cluster.Errorf(cluster.CodeRejected, "%s", p.err)
	case p.block != nil:
		w.Archive, err = openBlock(*p.block)
	case p.destination.IsRestic():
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
	bytes, err := to.write(ctx, p, at, opts, progress)
	return backupResult{bytes, time.Duration(paused.Load())}, err
}

// archiveWriter implements backupWriter.
type archiveWriter struct {
	*archive.Archive
	volume cluster.Volume
	node   volumeSource
}

func (w archiveWriter) write(ctx context.Context, p volumePlan, at time.Time, opts work.BackupOptions, progress func(int64)) (int64, error) {
	if err := markReplacement(ctx, w.Archive, w.volume, p.predecessors); err != nil {
		return 0, err
	}
	sum, err := w.SaveEncrypted(ctx, p.backupName(w.volume, at), p.destination.Recipients, func(to io.Writer) error {
		to = io.MultiWriter(to, &byteCounter{report: progress})
		if !p.dump {
			return w.node.ArchiveVolume(ctx, w.volume, to, opts)
		}
		return w.node.DumpVolume(ctx, w.volume, func(dir string) error {
			tree := volume.Tree{Dir: dir, Info: volume.InfoOf(w.volume, w.node.ClusterID())}
			tree.Info.Dump = true
			_, err := tree.Write(ctx, to)
			return err
		})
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
