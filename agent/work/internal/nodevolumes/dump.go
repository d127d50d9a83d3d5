// This file backs up a volume with a task's dump command, and loads such a backup.

package nodevolumes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/backupaction"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// loaderTimeout is how long a load waits for a backup to finish, and for its task to run and be healthy.
	loaderTimeout = 10 * time.Minute
	// dumpStallTimeout ends a dump command that writes nothing, because it delays all backups of the node.
	dumpStallTimeout = 30 * time.Minute
)

// taskWithAction returns an active task that defines the action for the volume, preferably a ready one.
func (m *Manager) taskWithAction(v cluster.Volume, action string) (task Task, found bool) {
	for _, a := range m.volumeUsers(v) {
		for _, t := range a.ActiveTasks() {
			written := a.Group().WrittenVolumes(t.Spec)
			if t.Spec.Action(action) != nil && len(written) == 1 && written[0].SourceFor(int(a.Index)) == v.Name && !task.Ready {
				task, found = t, true
			}
		}
	}
	return task, found
}

// HasDump reports whether the volume's backups are currently dumps. Without a running task, its files are
// backed up.
func (m *Manager) HasDump(v cluster.Volume) bool {
	_, found := m.taskWithAction(v, backupaction.Dump)
	return found
}

// Dump runs the volume's dump command, and calls store with a directory that has its complete output. No
// task is paused.
func (m *Manager) Dump(ctx context.Context, v cluster.Volume, store func(dir string) error) error {
	t, _ := m.taskWithAction(v, backupaction.Dump)
	errWait := cluster.Errorf(cluster.CodeUnavailable, "dump volume %q: its task is starting, unhealthy or loading a dump: %w", v.Name, ErrTaskStarting)
	if !t.Ready {
		return errWait
	}
	if _, busy := m.dumps.LoadOrStore(v.ID, backupaction.Dump); busy {
		return errWait
	}
	dump, err := m.store.WriteDump(func(to io.Writer) error {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		stall := time.AfterFunc(dumpStallTimeout, func() { cancel(fmt.Errorf("it wrote nothing for %v", dumpStallTimeout)) })
		defer stall.Stop()
		return t.StreamAction(ctx, backupaction.Dump, nil, watchedWriter{to, stall})
	})
	m.dumps.Delete(v.ID)
	if err != nil {
		return cluster.Errorf(cluster.CodeRejected, "dump volume %q: action %q of task %q: %w", v.Name, backupaction.Dump, t.Spec.Name, err)
	}
	defer dump.Close()
	return store(dump.Dir())
}

// watchedWriter restarts a timer at each write.
type watchedWriter struct {
	io.Writer
	stall *time.Timer
}

func (w watchedWriter) Write(p []byte) (int, error) {
	w.stall.Reset(dumpStallTimeout)
	return w.Writer.Write(p)
}

// errDump is how restoring files fails for a dump.
var errDump = errors.New("the backup is a dump")

// restoreDump verifies a dump, and then has the volume's task load it. A volume that awaits a restore
// becomes an empty one first, so that its task can start.
func (m *Manager) restoreDump(ctx context.Context, v cluster.Volume, replace bool, from io.Reader, info volume.Info) (volume.Sum, error) {
	awaited := m.awaitsRestore(v)
	if _, found := m.taskWithAction(v, backupaction.Load); !found && !awaited {
		return volume.Sum{}, cluster.Errorf(cluster.CodeRejected, "restore volume %q: nothing was changed: the backup is a dump, "+
			"but no running task has the action %s for this volume: start the job first", v.Name, backupaction.Load)
	} else if !replace && !awaited {
		return volume.Sum{}, cluster.Errorf(cluster.CodeRejected, "restore volume %q: the backup is a dump, "+
			"which is loaded into the running task: add -replace", v.Name)
	}
	if !m.startLoad(ctx, v) {
		return volume.Sum{}, cluster.Errorf(cluster.CodeRejected, "restore volume %q: a dump is being made or loaded: wait until that is done", v.Name)
	}
	defer m.dumps.Delete(v.ID)
	dump, sum, err := m.store.ReadDump(ctx, from, info)
	if err != nil {
		return sum, fmt.Errorf("restore volume %q: nothing was changed: %w", v.Name, err)
	}
	defer dump.Close()
	content, err := dump.Open()
	if err != nil {
		return sum, fmt.Errorf("restore volume %q: nothing was changed: %w", v.Name, err)
	}
	defer content.Close()
	if awaited {
		err = m.using(ctx, v.ID, cluster.ClaimMaintenance, func(ctx context.Context, own *Manager) error { return own.makeEmpty(ctx, v) })
	}
	if err == nil {
		err = m.load(ctx, v, content)
	}
	if err != nil && v.IsBackupTest() { // the volume is deleted, so there is nothing to correct
		return sum, cluster.Errorf(cluster.CodeRejected, "%w", err)
	}
	if err != nil {
		return sum, cluster.Errorf(cluster.CodeRejected, "restore volume %q: %w: the volume may be empty or have part of the dump; "+
			"correct that, and restore the same backup again with -replace", v.Name, err)
	}
	m.log.Info("dump loaded", "volume", v.Name)
	return sum, nil
}

// startLoad marks the volume as loading a dump, and reports whether it could. It waits for a backup in
// progress, because the schedule starts one as soon as the task of a new volume is healthy.
func (m *Manager) startLoad(ctx context.Context, v cluster.Volume) bool {
	ctx, cancel := context.WithTimeout(ctx, loaderTimeout)
	defer cancel()
	for {
		action, busy := m.dumps.LoadOrStore(v.ID, backupaction.Load)
		if !busy {
			return true
		}
		if action == backupaction.Load || !timeutil.Sleep(ctx, restorePollInterval) {
			return false
		}
	}
}

// isLoadingDump reports whether the volume may be empty, or have part of a dump.
func (m *Manager) isLoadingDump(v cluster.Volume) bool {
	action, _ := m.dumps.Load(v.ID)
	return action == backupaction.Load
}

func (m *Manager) awaitsRestore(v cluster.Volume) bool {
	for _, store := range m.stores() {
		if store.AwaitsRestore(v.ID) {
			return true
		}
	}
	return v.Sharing != nil && v.Sharing.Incomplete
}

func (m *Manager) makeEmpty(ctx context.Context, v cluster.Volume) error {
	_, err := m.restore(ctx, v, false, func() (io.Reader, error) {
		var empty bytes.Buffer
		stored, err := m.store.Volume(v.ID)
		if err == nil { // the top directory keeps its owner and mode
			_, err = volume.Tree{Dir: stored.HostPath, Exclude: func(string) bool { return true }}.Write(ctx, &empty)
		}
		return &empty, err
	})
	return err
}

func (m *Manager) load(ctx context.Context, v cluster.Volume, dump io.ReadCloser) error {
	waiting, cancel := context.WithTimeoutCause(ctx, loaderTimeout,
		fmt.Errorf("no task with the action %s was running and healthy within %v", backupaction.Load, loaderTimeout))
	defer cancel()
	for {
		if t, _ := m.taskWithAction(v, backupaction.Load); t.Ready {
			if err := t.StreamAction(ctx, backupaction.Load, dump, nil); err != nil {
				return fmt.Errorf("action %q of task %q: %w", backupaction.Load, t.Spec.Name, err)
			}
			return nil
		}
		if !timeutil.Sleep(waiting, restorePollInterval) {
			return context.Cause(waiting)
		}
	}
}
