// This file freezes and thaws the tasks that use a volume.

package nodevolumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// thawTimeout is how long a backup waits for its tasks to thaw. thawCallTimeout limits one
	// driver call.
	thawTimeout, thawCallTimeout = time.Minute, 10 * time.Second
	// minThawDelay is the delay between thaw attempts. Background retries back off up to
	// maxThawDelay.
	minThawDelay, maxThawDelay = time.Second, 30 * time.Second
	// frozenFile lists the frozen tasks, so that an agent that is killed during a backup thaws them
	// when it restarts.
	frozenFile = "frozen.json"
)

// ErrTaskStarting matches the error of a backup that has to wait until a task of the volume runs.
var ErrTaskStarting = errors.New("try again once it is running")

// frozenTask is an entry of frozenFile.
type frozenTask struct{ Driver, ID string }

// pause is a period in which a backup has frozen the tasks of some allocations.
type pause struct {
	allocs []cluster.ID
	end    time.Time // zero while it lasts
}

// WasPausedSince reports whether the latest backup had the allocation's tasks frozen after the time.
func (m *Manager) WasPausedSince(alloc cluster.ID, since time.Time) bool {
	p := m.paused.Load()
	return p != nil && slices.Contains(p.allocs, alloc) && (p.end.IsZero() || p.end.After(since))
}

// runningWriters returns the running tasks that may write to the volumes. It fails with
// ErrTaskStarting while one is starting, which cannot be frozen yet.
func (m *Manager) runningWriters(volumes ...cluster.Volume) (all []frozenTask, err error) {
	for _, a := range m.usersOf(volumes) {
		for _, t := range a.ActiveTasks() {
			switch {
			case !a.Group().MountsPersistentVolume(t.Spec):
			case !t.Starting:
				all = append(all, frozenTask{t.Spec.Driver, t.ID})
			default: // it may already have the volume, and could write at any moment
				return nil, cluster.Errorf(cluster.CodeUnavailable, "copy volume %q: task %q of allocation %s is starting: %w",
					volumes[0].Name, t.Spec.Name, a.ID.Short(), ErrTaskStarting)
			}
		}
	}
	return all, nil
}

// Freeze freezes the tasks that use the volume, and keeps others from starting with it. The caller
// must call thaw, even after an error.
func (m *Manager) Freeze(ctx context.Context, v cluster.Volume) (thaw func() error, err error) {
	return m.freeze(ctx, []*volume.Manager{m.store}, []cluster.Volume{v})
}

// freeze is Freeze for several volumes, each in its store.
func (m *Manager) freeze(ctx context.Context, stores []*volume.Manager, volumes []cluster.Volume) (thaw func() error, err error) {
	noop, v := func() error { return nil }, volumes[0]
	var holds []func()
	release := func() {
		for _, release := range holds {
			release()
		}
	}
	for i, store := range stores {
		hold, err := store.Hold(volumes[i].ID, "it is being copied")
		if err != nil {
			release()
			return noop, err
		}
		holds = append(holds, hold)
	}
	all, err := m.runningWriters(volumes...)
	if err != nil {
		release()
		return noop, err
	}
	if len(m.usersOf(volumes)) == 0 { // reading an unused volume must not delay other pauses
		return func() error { release(); return nil }, nil
	}
	m.freezeMu.Lock()
	others := m.loadFrozen()
	var allocs []cluster.ID
	for _, a := range m.usersOf(volumes) {
		allocs = append(allocs, a.ID)
	}
	m.paused.Store(&pause{allocs: allocs})
	thaw = func() error {
		defer release()
		left, err := m.thaw(all, others)
		for until := time.Now().Add(thawTimeout); err != nil && time.Now().Before(until) && timeutil.Sleep(m.host.Context(), minThawDelay); {
			left, err = m.thaw(left, others)
		}
		m.paused.Store(&pause{allocs, time.Now()})
		m.freezeMu.Unlock()
		if err != nil {
			m.ThawAll()
		}
		return err
	}
	if err := m.saveFrozen(slices.Concat(others, all)); err != nil {
		return thaw, fmt.Errorf("freeze tasks: %w", err)
	}
	for _, t := range all {
		f, ok := m.drivers[t.Driver].(driver.Freezer)
		if !ok {
			return thaw, cluster.Errorf(cluster.CodeRejected, "copy volume %q: "+
				"it is used by a task of driver %q, which cannot pause tasks: stop the job first", v.Name, t.Driver)
		}
		if err := f.Freeze(ctx, t.ID, true); err != nil && !errors.Is(err, driver.ErrUnknown) {
			return thaw, cluster.Errorf(cluster.CodeRejected, "copy volume %q: %w: stop the job first", v.Name, err)
		}
	}
	return thaw, nil
}

// thaw thaws the tasks in all and returns those that failed. It saves these and others as still
// frozen.
func (m *Manager) thaw(all, others []frozenTask) (left []frozenTask, err error) {
	for _, t := range all {
		if thawErr := m.thawOne(t); thawErr != nil {
			left, err = append(left, t), errors.Join(err, thawErr)
		}
	}
	return left, errors.Join(err, m.saveFrozen(slices.Concat(others, left)))
}

func (m *Manager) thawOne(t frozenTask) error {
	f, ok := m.drivers[t.Driver].(driver.Freezer)
	if !ok || m.IsFrozenByUser(t.ID) {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), thawCallTimeout) // also during shutdown
	defer cancel()
	err := f.Freeze(ctx, t.ID, false)
	if errors.Is(err, driver.ErrUnknown) || errors.Is(err, driver.ErrInvalid) {
		return nil
	}
	return err
}

// ThawAll thaws tasks that were left frozen, because the agent was killed or their driver did not
// respond. It returns immediately and retries in the background.
func (m *Manager) ThawAll() {
	m.host.Go(func() {
		warned := false
		for failures := 1; ; failures++ {
			if m.freezeMu.TryLock() { // otherwise a backup is in progress and its tasks must stay frozen
				err := m.thawListedLocked()
				m.freezeMu.Unlock()
				if err == nil {
					return
				}
				if !warned {
					m.log.Warn("tasks are still paused after a volume copy; they resume when their driver responds or when they are restarted", "err", err)
				}
				warned = true
			}
			if !timeutil.Sleep(m.host.Context(), timeutil.Backoff{Min: minThawDelay, Max: maxThawDelay}.Delay(failures)) {
				return
			}
		}
	})
}

// loadFrozen reads frozenFile.
func (m *Manager) loadFrozen() (all []frozenTask) {
	err := atomicfile.ReadJSON(filepath.Join(m.stateDir, frozenFile), &all)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		m.log.Error("tasks that were paused for a backup may still be paused; restart them", "err", err)
	}
	return all
}

// saveFrozen writes frozenFile, or removes it if no task is frozen.
func (m *Manager) saveFrozen(all []frozenTask) error {
	list := filepath.Join(m.stateDir, frozenFile)
	if len(all) == 0 {
		if err := os.Remove(list); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	return atomicfile.WriteJSON(list, all, atomicfile.SyncAll)
}
