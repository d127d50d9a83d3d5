// This file writes and deletes the backups of a volume in a restic destination.

package autobackup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/internal/storage/restic"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// resticWriter implements backupWriter. It lists each repository once, because every run of restic takes
// half a second to derive the key.
type resticWriter struct {
	volume       cluster.Volume
	node         volumeSource
	own          *listedRepository
	predecessors []*listedRepository
}

type listedRepository struct {
	*restic.Repository
	listing *restic.Listing // nil until it is read
}

func (r *listedRepository) list(ctx context.Context) error {
	if r.listing != nil {
		return nil
	}
	l, err := r.List(ctx)
	if err == nil {
		r.listing = &l
	}
	return err
}

func newResticWriter(p volumePlan, v cluster.Volume, node volumeSource, r *Restic) *resticWriter {
	w := &resticWriter{volume: v, node: node, own: &listedRepository{Repository: r.repository(p.destination, v, v.ID)}}
	for _, from := range p.predecessors {
		w.predecessors = append(w.predecessors, &listedRepository{Repository: r.repository(p.destination, v, from.ID)})
		w.own.Replaces = append(w.own.Replaces, from.ID)
	}
	return w
}

// listed returns the repositories whose snapshots are known.
func (w *resticWriter) listed() []*listedRepository {
	return slices.DeleteFunc(append(slices.Clone(w.predecessors), w.own), func(r *listedRepository) bool { return r.listing == nil })
}

// List implements backupWriter. A predecessor's repository that cannot be listed does not prevent backups.
// Its own just do not expire.
func (w *resticWriter) List(ctx context.Context, keep func(archive.Backup) bool) (backups []archive.Backup, err error) {
	if err := w.own.list(ctx); err != nil {
		return nil, err
	}
	for _, r := range w.predecessors {
		_ = r.list(ctx)
	}
	for _, r := range w.listed() {
		for _, s := range restic.Backups(r.listing.Snapshots) {
			if b := describeSnapshot(w.volume.Name, r.Volume, s); keep(b) {
				backups = append(backups, b)
			}
		}
	}
	lists.SortStable(backups, func(a, b archive.Backup) int { return a.At.Compare(b.At) })
	return backups, nil
}

// Verify implements backupWriter. The snapshot of a run that has failed never becomes trusted.
func (*resticWriter) Verify(context.Context, string) (volume.Sum, error) {
	return volume.Sum{}, archive.ErrNoChecksum
}

// Location implements backupWriter.
func (w *resticWriter) Location(name string) string { return w.own.Destination.Location + "/" + name }

// Close implements backupWriter.
func (*resticWriter) Close() {}

func (w *resticWriter) write(ctx context.Context, p volumePlan, at time.Time, opts work.BackupOptions, progress func(int64)) (int64, error) {
	if err := w.own.list(ctx); err != nil {
		return 0, err
	}
	var written restic.Snapshot
	var err error
	before, req := *w.own.listing, restic.BackupRequest{Exclude: opts.Exclude, Cluster: w.node.ClusterID(), At: at, Progress: progress}
	if p.dump {
		err = w.node.DumpVolume(ctx, w.volume, func(dir string) (err error) {
			req.Dir = dir
			written, err = w.own.BackUpDump(ctx, before, req)
			return err
		})
	} else {
		err = w.node.ReadVolume(ctx, w.volume, opts, func(ctx context.Context, dir string, pause func(catchUp, update func(context.Context) error) error) (err error) {
			req.Dir, req.Pause = dir, pause
			written, err = w.own.Backup(ctx, before, req)
			return err
		})
	}
	if err != nil {
		return 0, err
	}
	w.own.listing = &restic.Listing{Exists: true, Snapshots: append(before.Snapshots, written)}
	return written.Summary.Bytes, nil
}

func (w *resticWriter) expire(ctx context.Context, backups []archive.Backup) (err error) {
	for _, r := range w.listed() {
		var times []time.Time
		for _, b := range backups {
			if b.ID == r.Volume.Short() {
				times = append(times, b.At)
			}
		}
		if r == w.own || len(times) > 0 {
			err = errors.Join(err, r.Expire(ctx, *r.listing, times))
		}
	}
	return err
}
