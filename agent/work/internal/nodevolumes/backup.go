// This file implements volume backups.

package nodevolumes

import (
	"context"
	"errors"
	"io"
	"strings"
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

// ConsistentView returns a directory whose content does not change until release is called. If
// tasks use the volume, it is a copy.
func (m *Manager) ConsistentView(ctx context.Context, v cluster.Volume) (dir string, release func(), err error) {
	if err := m.store.Readable(v.ID); err != nil {
		return "", nil, err
	}
	release, err = m.holdUnused(v, "it is being copied")
	if err == nil {
		return v.HostPath, release, nil
	}
	if cluster.CodeOf(err) != cluster.CodeRejected { // an error other than "in use"
		return "", nil, err
	}
	copied, err := m.copyVolume(ctx, v)
	if err != nil {
		return "", nil, err
	}
	return copied.Dir(), func() {
		if err := copied.Close(); err != nil {
			m.log.Warn("cannot remove a temporary volume copy; it is removed when the agent restarts", "volume", v.Name, "err", err)
		}
	}, nil
}

// Save writes a point-in-time archive of the volume.
func (m *Manager) Save(ctx context.Context, v cluster.Volume, to io.Writer) error {
	dir, release, err := m.ConsistentView(ctx, v)
	if err != nil {
		return err
	}
	defer release()
	_, err = volume.WriteBackup(ctx, to, dir, v)
	return err
}

// copyVolume copies a volume in use: first while its tasks run, then the remaining changes while
// they are frozen.
func (m *Manager) copyVolume(ctx context.Context, v cluster.Volume) (*volume.Copy, error) {
	if _, err := m.runningWriters(v); err != nil { // before the copy and the hooks, so that a retry is cheap
		return nil, err
	}
	copied, err := m.store.Copy(v)
	if err != nil {
		return nil, err
	}
	if err := m.fillCopy(ctx, v, copied); err != nil {
		return nil, errors.Join(err, copied.Close())
	}
	if skipped := copied.Skipped(); len(skipped) > 0 {
		m.log.Warn("the backup lacks device files, because the agent may not create their temporary copies", "volume", v.Name, "path", strings.Join(skipped, ", "))
	}
	return copied, nil
}

func (m *Manager) fillCopy(ctx context.Context, v cluster.Volume, copied *volume.Copy) error {
	if err := copied.Update(ctx); err != nil {
		return err
	}
	if err := m.runBackupHooks(ctx, v, beforeBackupAction); err != nil {
		return errors.Join(err, m.runBackupHooks(context.WithoutCancel(ctx), v, afterBackupAction))
	}
	start := time.Now()
	thaw, err := m.Freeze(ctx, v)
	if err == nil {
		err = copied.Update(ctx)
	}
	if err = errors.Join(err, thaw()); err == nil {
		m.log.Info("copied volume while its tasks were paused", "volume", v.Name, "for", time.Since(start).Round(time.Millisecond))
	}
	return errors.Join(err, m.runBackupHooks(context.WithoutCancel(ctx), v, afterBackupAction))
}

// runBackupHooks runs the named action in each running task of the volume's users that defines it
// and mounts a volume.
func (m *Manager) runBackupHooks(ctx context.Context, v cluster.Volume, action string) error {
	for _, a := range m.volumeUsers(v) {
		for _, t := range a.ActiveTasks() {
			if t.Starting || len(t.Spec.VolumeMounts) == 0 || t.Spec.Action(action) == nil {
				continue
			}
			if err := t.RunAction(ctx, action); err != nil {
				return cluster.Errorf(cluster.CodeRejected, "copy volume %q: action %q of task %q: %w", v.Name, action, t.Spec.Name, err)
			}
		}
	}
	return nil
}
