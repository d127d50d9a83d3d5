// This file implements volume backups.

package nodevolumes

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

// defaultMaxPause limits the pause of a backup without a local copy, which can depend on the speed of
// the destination.
const defaultMaxPause = 30 * time.Second

// ErrPauseLimit matches the error of a backup that would have paused tasks for too long.
var ErrPauseLimit = errors.New("its tasks would have been paused for too long")

// BackupOptions are the settings of one backup. The zero value selects the defaults.
type BackupOptions struct {
	// MaxPause limits how long tasks are paused. 0 means no limit with a local copy, and defaultMaxPause
	// without one.
	MaxPause time.Duration
	Exclude  func(name string) bool // reports whether a file, or a directory with its content, is left out
	Pause    *PauseTicket           // shares the pause with the backups of other volumes
	Paused   func(time.Duration)    // is called with the duration of a pause that has succeeded
}

// Save writes a point-in-time archive of the volume. If tasks use the volume, it is copied locally
// first, unless that does not fit.
func (m *Manager) Save(ctx context.Context, v cluster.Volume, to io.Writer, opts BackupOptions) error {
	defer opts.Pause.Leave()
	if !m.isReplicated(v.ID) && !m.isShared(v.ID) {
		return m.using(ctx, v.ID, cluster.ClaimBackup, func(ctx context.Context, own *Manager) error { return own.save(ctx, v, to, opts) })
	}
	from, pipe := io.Pipe() // nothing may be written after an error
	defer from.Close()
	go func() {
		pipe.CloseWithError(m.detached(ctx, v, func(ctx context.Context, own *Manager) error { return own.save(ctx, v, pipe, opts) }))
	}()
	_, err := io.Copy(to, from)
	return err
}

// checkReadable returns the volume with its current path, and the failure of its disk, if it can be read.
func (m *Manager) checkReadable(v cluster.Volume) (cluster.Volume, cluster.DiskFailure, error) {
	if stored, err := m.store.Volume(v.ID); err == nil { // it may have been converted since the caller looked it up
		v.HostPath = stored.HostPath
	}
	failure := m.ownFailure(v)
	if failure.Kind == cluster.DiskHung {
		return v, failure, cluster.Errorf(cluster.CodeRejected, "back up volume %q: %s: %s", v.Name, failure, failure.Repair())
	}
	return v, failure, m.store.Readable(v.ID)
}

func (m *Manager) save(ctx context.Context, v cluster.Volume, to io.Writer, opts BackupOptions) error {
	v, failure, err := m.checkReadable(v)
	if err != nil {
		return err
	}
	if failure.Kind == cluster.DiskReadOnly {
		return m.saveReadOnly(ctx, v, to)
	}
	release, err := m.holdUnused(v, "it is being copied")
	if err == nil {
		defer release()
		opts.Pause.Leave()
		_, err = volume.Tree{Dir: v.HostPath, Info: volume.InfoOf(v, m.clusterID), Exclude: opts.Exclude}.Write(ctx, to)
		return err
	}
	if cluster.CodeOf(err) != cluster.CodeRejected { // an error other than "in use"
		return err
	}
	if _, err := m.runningWriters(v); err != nil { // before the copy and the hooks, so that a retry is cheap
		return err
	}
	copied, err := m.copyVolume(ctx, v, opts)
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		m.log.Info("backing up volume without a local copy", "volume", v.Name, "err", err)
		opts.MaxPause = cmp.Or(opts.MaxPause, defaultMaxPause)
		return m.saveLive(ctx, v, to, opts)
	case err != nil:
		return explainPauseLimit(v, err, opts.MaxPause)
	}
	defer func() {
		if err := copied.Close(); err != nil {
			m.log.Warn("cannot remove a temporary volume copy; it is removed when the agent restarts", "volume", v.Name, "err", err)
		}
	}()
	_, err = volume.Tree{Dir: copied.Dir(), Info: volume.InfoOf(v, m.clusterID)}.Write(ctx, to)
	return err
}

// copyVolume copies a volume in use: first while its tasks run, then the remaining changes while
// they are frozen.
func (m *Manager) copyVolume(ctx context.Context, v cluster.Volume, opts BackupOptions) (*volume.Copy, error) {
	copied, err := m.store.CopyWithout(v, opts.Exclude)
	if err != nil {
		return nil, err
	}
	if err = copied.Update(ctx); err == nil {
		err = m.whilePaused(ctx, v, opts, copied.Precopy, copied.Update)
	}
	if err != nil {
		return nil, errors.Join(err, copied.Close())
	}
	if skipped := copied.Skipped(); len(skipped) > 0 {
		m.log.Warn("the backup lacks device files, because the agent may not create their temporary copies", "volume", v.Name, "path", strings.Join(skipped, ", "))
	}
	return copied, nil
}

// Read lets a backup program read the volume's directory. read must call pause once, and must end the
// copy in update; the tasks are frozen meanwhile. catchUp may be called before that, to copy recent changes.
// If Read fails, read may still be running.
func (m *Manager) Read(ctx context.Context, v cluster.Volume, opts BackupOptions, read VolumeReader) error {
	defer opts.Pause.Leave()
	return m.detached(ctx, v, func(ctx context.Context, own *Manager) error {
		v, _, err := own.checkReadable(v)
		if err == nil {
			_, err = own.runningWriters(v) // before the copy and the hooks, so that a retry is cheap
		}
		if err != nil {
			return err
		}
		err = read(ctx, v.HostPath, func(catchUp, update func(context.Context) error) error {
			if err := own.whilePaused(ctx, v, opts, catchUp, update); err != nil {
				return err
			}
			return own.store.Readable(v.ID) // after a move or a deletion, the copy can lack files
		})
		return explainPauseLimit(v, err, opts.MaxPause)
	})
}

// VolumeReader is the argument of [Manager.Read].
type VolumeReader func(ctx context.Context, dir string, pause func(catchUp, update func(context.Context) error) error) error

func explainPauseLimit(v cluster.Volume, err error, limit time.Duration) error {
	if !errors.Is(err, ErrPauseLimit) {
		return err
	}
	limit = cmp.Or(limit, defaultMaxPause) // that of another volume in the pause
	return cluster.Errorf(cluster.CodeRejected, "back up volume %q: %w, and were resumed after %v: "+longerPauseAdvice,
		v.Name, ErrPauseLimit, limit, 2*limit)
}
