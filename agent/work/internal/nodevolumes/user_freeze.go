// This file freezes tasks for users. It shares the list of frozen tasks with backups, so that neither
// thaws the other's tasks, and so that the next agent thaws all of them.

package nodevolumes

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

// IsFrozenByUser reports whether FreezeForUser is in effect for the task with this ID at its driver.
func (m *Manager) IsFrozenByUser(id string) bool {
	_, frozen := m.userFrozen.Load(id)
	return frozen
}

// FreezeForUser freezes a task until ThawForUser, or until the agent restarts. It waits for a backup
// that has frozen tasks.
func (m *Manager) FreezeForUser(ctx context.Context, driverName, id string) error {
	f, ok := m.drivers[driverName].(driver.Freezer)
	if !ok {
		return cluster.Errorf(cluster.CodeRejected, "driver %q cannot pause tasks", driverName)
	}
	if err := m.lockFreezes(ctx); err != nil {
		return err
	}
	defer m.freezeMu.Unlock()
	task, frozen := frozenTask{driverName, id}, m.loadFrozen()
	if !slices.Contains(frozen, task) {
		if err := m.saveFrozen(append(frozen, task)); err != nil {
			return err
		}
	}
	m.userFrozen.Store(id, true)
	err := f.Freeze(ctx, id, true)
	if err != nil {
		m.userFrozen.Delete(id)
		m.ThawAll()
	}
	return err
}

// ThawForUser undoes FreezeForUser, if that is in effect. It waits for a backup that has frozen tasks.
// After an error, the task is thawed in the background.
func (m *Manager) ThawForUser(ctx context.Context, id string) error {
	if _, frozen := m.userFrozen.LoadAndDelete(id); !frozen {
		return nil
	}
	err := m.lockFreezes(ctx)
	if err == nil {
		err = m.thawListedLocked()
		m.freezeMu.Unlock()
	}
	if err != nil {
		m.ThawAll()
	}
	return err
}

func (m *Manager) lockFreezes(ctx context.Context) error {
	for !m.freezeMu.TryLock() {
		if !timeutil.Sleep(ctx, 50*time.Millisecond) {
			return errors.New("a backup has paused tasks on this node: try again when it is done")
		}
	}
	return nil
}

// thawListedLocked thaws the tasks in frozenFile, except those that users have frozen.
func (m *Manager) thawListedLocked() error {
	all := m.loadFrozen()
	kept := slices.DeleteFunc(slices.Clone(all), func(t frozenTask) bool { return !m.IsFrozenByUser(t.ID) })
	_, err := m.thaw(slices.DeleteFunc(all, func(t frozenTask) bool { return slices.Contains(kept, t) }), kept)
	return err
}
