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

// Tasks are frozen briefly while their volume is copied for a backup. A task that mounts the volume
// can define actions with these names to run before and after. What the first one writes is
// included in the copy.
const (
	beforeBackupAction = "before-backup"
	afterBackupAction  = "after-backup"
)

// defaultMaxPause limits the pause of a backup without a local copy, which can depend on the speed of
// the destination.
const defaultMaxPause = 30 * time.Second

// ErrPauseLimit matches the error of a backup that would have paused tasks for too long.
var ErrPauseLimit = errors.New("its tasks would have been paused for too long")

// Save writes a point-in-time archive of the volume. If tasks use the volume, it is copied locally
// first, unless that does not fit. maxPause limits how long they are paused. 0 means no limit with a
// local copy, and defaultMaxPause without one.
func (m *Manager) Save(ctx context.Context, v cluster.Volume, to io.Writer, maxPause time.Duration) error {
	if !m.isReplicated(v.ID) && !m.isShared(v.ID) {
		return m.using(ctx, v.ID, cluster.ClaimBackup, func(ctx context.Context, own *Manager) error { return own.save(ctx, v, to, maxPause) })
	}
	return m.saveDetached(ctx, v, to, maxPause)
}

func (m *Manager) save(ctx context.Context, v cluster.Volume, to io.Writer, maxPause time.Duration) error {
	if stored, err := m.store.Volume(v.ID); err == nil { // it may have been converted since the caller looked it up
		v.HostPath = stored.HostPath
	}
	failure := m.ownFailure(v)
	if failure.Kind == cluster.DiskHung {
		return cluster.Errorf(cluster.CodeRejected, "back up volume %q: %s: %s", v.Name, failure, failure.Repair())
	}
	if err := m.store.Readable(v.ID); err != nil {
		return err
	}
	if failure.Kind == cluster.DiskReadOnly {
		return m.saveReadOnly(ctx, v, to)
	}
	release, err := m.holdUnused(v, "it is being copied")
	if err == nil {
		defer release()
		_, err = volume.WriteWithInfo(ctx, to, v.HostPath, volume.InfoOf(v, m.clusterID))
		return err
	}
	if cluster.CodeOf(err) != cluster.CodeRejected { // an error other than "in use"
		return err
	}
	if _, err := m.runningWriters(v); err != nil { // before the copy and the hooks, so that a retry is cheap
		return err
	}
	copied, err := m.copyVolume(ctx, v, maxPause)
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		m.log.Info("backing up volume without a local copy", "volume", v.Name, "err", err)
		return m.saveLive(ctx, v, to, cmp.Or(maxPause, defaultMaxPause))
	case errors.Is(err, ErrPauseLimit):
		return cluster.Errorf(cluster.CodeRejected, "back up volume %q: %w, and were resumed after %v: "+longerPauseAdvice, v.Name, err, maxPause, 2*maxPause)
	case err != nil:
		return err
	}
	defer func() {
		if err := copied.Close(); err != nil {
			m.log.Warn("cannot remove a temporary volume copy; it is removed when the agent restarts", "volume", v.Name, "err", err)
		}
	}()
	_, err = volume.WriteWithInfo(ctx, to, copied.Dir(), volume.InfoOf(v, m.clusterID))
	return err
}

// copyVolume copies a volume in use: first while its tasks run, then the remaining changes while
// they are frozen.
func (m *Manager) copyVolume(ctx context.Context, v cluster.Volume, maxPause time.Duration) (*volume.Copy, error) {
	copied, err := m.store.Copy(v)
	if err != nil {
		return nil, err
	}
	if err = copied.Update(ctx); err == nil {
		err = m.whilePaused(ctx, v, maxPause, copied.Update)
	}
	if err != nil {
		return nil, errors.Join(err, copied.Close())
	}
	if skipped := copied.Skipped(); len(skipped) > 0 {
		m.log.Warn("the backup lacks device files, because the agent may not create their temporary copies", "volume", v.Name, "path", strings.Join(skipped, ", "))
	}
	return copied, nil
}

// whilePaused calls read while the volume's tasks are frozen, between their backup hooks. The tasks
// resume as soon as the limit has passed, unless it is 0, or the backup is canceled. That does not
// wait for read, which may be blocked by a stalled destination.
func (m *Manager) whilePaused(ctx context.Context, v cluster.Volume, limit time.Duration, read func(context.Context) error) error {
	afterBackup := func() error { return m.runBackupHooks(context.WithoutCancel(ctx), v, afterBackupAction) }
	if err := m.runBackupHooks(ctx, v, beforeBackupAction); err != nil {
		return errors.Join(err, afterBackup())
	}
	thaw, err := m.Freeze(ctx, v)
	if err != nil {
		return errors.Join(err, thaw(), afterBackup())
	}
	start := time.Now()
	paused, end := context.WithCancelCause(ctx)
	defer context.AfterFunc(m.host.Context(), func() { end(errors.New("the agent is stopping")) })()
	if limit > 0 {
		defer time.AfterFunc(limit, func() { end(ErrPauseLimit) }).Stop()
	}
	resumed := make(chan error, 1)
	context.AfterFunc(paused, func() { resumed <- errors.Join(thaw(), afterBackup()) })
	err = read(paused)
	if err = cmp.Or(context.Cause(paused), err); err == nil { // what was read after the tasks resumed is inconsistent
		m.log.Info("copied volume while its tasks were paused", "volume", v.Name, "for", time.Since(start).Round(time.Millisecond))
	}
	end(nil)
	return errors.Join(err, <-resumed)
}

// runBackupHooks runs the named action in each running task of the volume's users that defines it
// and mounts a volume.
func (m *Manager) runBackupHooks(ctx context.Context, v cluster.Volume, action string) error {
	for _, a := range m.volumeUsers(v) {
		for _, t := range a.ActiveTasks() {
			if t.Starting || !a.Group().MountsPersistentVolume(t.Spec) || t.Spec.Action(action) == nil {
				continue
			}
			if err := t.RunAction(ctx, action); err != nil {
				return cluster.Errorf(cluster.CodeRejected, "copy volume %q: action %q of task %q: %w", v.Name, action, t.Spec.Name, err)
			}
		}
	}
	return nil
}
