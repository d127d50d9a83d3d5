// This file implements volume backup and restore.

package work

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work/internal/timeutil"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Tasks are frozen briefly while their volume is copied for a backup. A task that mounts the volume
// can define actions with these names to run before and after. What the first one writes is
// included in the copy.
const (
	beforeBackupAction = "before-backup"
	afterBackupAction  = "after-backup"
)

const (
	// backupHookTimeout limits each of these actions.
	backupHookTimeout = 5 * time.Minute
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

// serveVolumeData streams a backup of a volume (GET), or restores one.
func (m *volumeManager) serveVolumeData(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	if r.Method == http.MethodGet {
		return m.readVolume(v, w, r)
	}
	replace := false
	if text := r.URL.Query().Get("replace"); text != "" {
		var err error
		if replace, err = strconv.ParseBool(text); err != nil {
			return cluster.Errorf(cluster.CodeInvalid, "parameter replace must be true or false, not %.40q", text)
		}
	}
	sum, err := m.restore(r.Context(), v, replace, func() (io.Reader, error) {
		http.NewResponseController(w).SetReadDeadline(time.Time{}) // no time limit; the sender has its own timeout
		return r.Body, nil
	})
	if err != nil {
		return err
	}
	return writeJSON(w, r, sum)
}

// readVolume streams a point-in-time archive of the volume.
func (m *volumeManager) readVolume(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	dir, release, err := m.consistentView(r.Context(), v)
	if err != nil {
		return err
	}
	defer release()
	w.Header().Set("Content-Type", "application/x-tar")
	if _, err := volume.WriteBackup(r.Context(), w, dir, v); err != nil {
		m.log.Warn("cannot read the whole volume", "volume", v.Name, "err", err)
		abortVolumeStream(w, err)
	}
	return nil
}

// abortVolumeStream sends the error of a stream that has begun, and aborts the response, so that it
// does not look complete. It does not return.
func abortVolumeStream(w http.ResponseWriter, cause error) {
	if volume.WriteFailure(w, cause) == nil {
		_ = http.NewResponseController(w).Flush() // fails if the receiver is gone
	}
	panic(http.ErrAbortHandler)
}

// consistentView returns a directory whose content does not change until release is called. If
// tasks use the volume, it is a copy.
func (m *volumeManager) consistentView(ctx context.Context, v cluster.Volume) (dir string, release func(), err error) {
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

// list returns this node's dynamic volumes, except those that are migrating or awaiting a
// restore.
func (m *volumeManager) list() (all []cluster.Volume) {
	if m.store == nil {
		return nil
	}
	incoming, outgoing := m.store.Migrating()
	migrating := slices.Concat(incoming, outgoing)
	return slices.DeleteFunc(m.store.All(), func(v cluster.Volume) bool {
		return m.store.AwaitsRestore(v.ID) || slices.ContainsFunc(migrating, func(other cluster.Volume) bool { return other.ID == v.ID })
	})
}

// save writes a point-in-time archive of the volume.
func (m *volumeManager) save(ctx context.Context, v cluster.Volume, to io.Writer) error {
	dir, release, err := m.consistentView(ctx, v)
	if err != nil {
		return err
	}
	defer release()
	_, err = volume.WriteBackup(ctx, to, dir, v)
	return err
}

// copyVolume copies a volume in use: first while its tasks run, then the remaining changes while
// they are frozen.
func (m *volumeManager) copyVolume(ctx context.Context, v cluster.Volume) (*volume.Copy, error) {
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

func (m *volumeManager) fillCopy(ctx context.Context, v cluster.Volume, copied *volume.Copy) error {
	if err := copied.Update(ctx); err != nil {
		return err
	}
	if err := m.runBackupHooks(ctx, v, beforeBackupAction); err != nil {
		return errors.Join(err, m.runBackupHooks(context.WithoutCancel(ctx), v, afterBackupAction))
	}
	start := time.Now()
	thaw, err := m.freeze(ctx, v)
	if err == nil {
		err = copied.Update(ctx)
	}
	if err = errors.Join(err, thaw()); err == nil {
		m.log.Info("copied volume while its tasks were paused", "volume", v.Name, "for", time.Since(start).Round(time.Millisecond))
	}
	return errors.Join(err, m.runBackupHooks(context.WithoutCancel(ctx), v, afterBackupAction))
}

// frozenTask is an entry of frozenFile.
type frozenTask struct{ Driver, ID string }

// runningWriters returns the running tasks that may write to the volume. It fails with
// ErrTaskStarting while one is starting, which cannot be frozen yet.
func (m *volumeManager) runningWriters(v cluster.Volume) (all []frozenTask, err error) {
	for _, r := range m.volumeUsers(v) {
		rec := r.record()
		for i, t := range rec.Tasks {
			switch {
			case len(rec.spec(i).VolumeMounts) == 0:
			case t.Stage == stageRunning:
				all = append(all, frozenTask{rec.spec(i).Driver, taskID(r.id, t.Name, t.Attempt)})
			case t.Stage == stageStarting && !t.PrepareOnly: // it may already have the volume, and could write at any moment
				return nil, cluster.Errorf(cluster.CodeUnavailable, "copy volume %q: task %q of allocation %s is starting: %w", v.Name, t.Name, r.id.Short(), ErrTaskStarting)
			}
		}
	}
	return all, nil
}

// freeze freezes the tasks that use the volume, and keeps others from starting with it. The caller
// must call thaw, even after an error.
func (m *volumeManager) freeze(ctx context.Context, v cluster.Volume) (thaw func() error, err error) {
	noop := func() error { return nil }
	release, err := m.store.Hold(v.ID, "it is being copied")
	if err != nil {
		return noop, err
	}
	all, err := m.runningWriters(v)
	if err != nil {
		release()
		return noop, err
	}
	m.freezeMu.Lock()
	others := m.loadFrozen()
	thaw = func() error {
		defer release()
		left, err := m.thaw(all, others)
		for until := time.Now().Add(thawTimeout); err != nil && time.Now().Before(until) && timeutil.Sleep(m.runContext(), minThawDelay); {
			left, err = m.thaw(left, others)
		}
		m.freezeMu.Unlock()
		if err != nil {
			m.thawAll()
		}
		return err
	}
	if err := m.saveFrozen(slices.Concat(others, all)); err != nil {
		return thaw, fmt.Errorf("freeze tasks: %w", err)
	}
	for _, t := range all {
		f, ok := m.drivers[t.Driver].(driver.Freezer)
		if !ok {
			return thaw, cluster.Errorf(cluster.CodeRejected, "copy volume %q: it is used by a task of driver %q, which cannot pause tasks: stop the job first", v.Name, t.Driver)
		}
		if err := f.Freeze(ctx, t.ID, true); err != nil && !errors.Is(err, driver.ErrUnknown) {
			return thaw, cluster.Errorf(cluster.CodeRejected, "copy volume %q: %w: stop the job first", v.Name, err)
		}
	}
	return thaw, nil
}

// thaw thaws the tasks in all and returns those that failed. It saves these and others as still
// frozen.
func (m *volumeManager) thaw(all, others []frozenTask) (left []frozenTask, err error) {
	for _, t := range all {
		if thawErr := m.thawOne(t); thawErr != nil {
			left, err = append(left, t), errors.Join(err, thawErr)
		}
	}
	return left, errors.Join(err, m.saveFrozen(slices.Concat(others, left)))
}

func (m *volumeManager) thawOne(t frozenTask) error {
	f, ok := m.drivers[t.Driver].(driver.Freezer)
	if !ok {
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

// thawAll thaws tasks that were left frozen, because the agent was killed or their driver did not
// respond. It returns immediately and retries in the background.
func (m *volumeManager) thawAll() {
	m.group.Go(func() {
		warned := false
		for delay := minThawDelay; ; delay = min(2*delay, maxThawDelay) {
			if m.freezeMu.TryLock() { // otherwise a backup is in progress and its tasks must stay frozen
				_, err := m.thaw(m.loadFrozen(), nil)
				m.freezeMu.Unlock()
				if err == nil {
					return
				}
				if !warned {
					m.log.Warn("tasks are still paused after a volume copy; they resume when their driver responds or when they are restarted", "err", err)
				}
				warned = true
			}
			if !timeutil.Sleep(m.runContext(), delay) {
				return
			}
		}
	})
}

// loadFrozen reads frozenFile.
func (m *volumeManager) loadFrozen() (all []frozenTask) {
	text, err := os.ReadFile(filepath.Join(m.stateDir, frozenFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(text, &all)
	}
	if err != nil {
		m.log.Error("tasks that were paused for a backup may still be paused; restart them", "err", err)
	}
	return all
}

// saveFrozen writes frozenFile, or removes it if no task is frozen.
func (m *volumeManager) saveFrozen(all []frozenTask) error {
	list := filepath.Join(m.stateDir, frozenFile)
	if len(all) == 0 {
		if err := os.Remove(list); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	text, err := json.Marshal(all)
	if err != nil {
		return err
	}
	return replaceFile(list, text, true)
}

// runBackupHooks runs the named action in each running task of the volume's users that defines it
// and mounts a volume.
func (m *volumeManager) runBackupHooks(ctx context.Context, v cluster.Volume, action string) error {
	for _, r := range m.volumeUsers(v) {
		rec := r.record()
		for i, t := range rec.Tasks {
			if t.Stage != stageRunning || len(rec.spec(i).VolumeMounts) == 0 || rec.spec(i).Action(action) == nil {
				continue
			}
			if err := r.runBackupHook(ctx, rec, i, action); err != nil {
				return cluster.Errorf(cluster.CodeRejected, "copy volume %q: action %q of task %q: %w", v.Name, action, t.Name, err)
			}
		}
	}
	return nil
}

// runBackupHook runs an action of the i-th task, with a timeout.
func (r *allocRunner) runBackupHook(ctx context.Context, rec *allocRecord, i int, action string) error {
	errTimeout := fmt.Errorf("timed out after %v", backupHookTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, backupHookTimeout, errTimeout)
	defer cancel()
	p, err := r.setupForExec(ctx, rec, i, r.cachedValues(ctx, rec, i))
	if err != nil {
		return err
	}
	line, err := execRequest{action: action}.commandLine(p)
	if err != nil {
		return err
	}
	var stderr tailBuffer
	exit, err := p.exec(ctx, driver.ExecRequest{Command: line, Stderr: &stderr})
	switch {
	case errors.Is(context.Cause(ctx), errTimeout):
		return errTimeout
	case err != nil:
		return err
	case !exit.Successful():
		return fmt.Errorf("exited with status %d: %s", exit.Code, stderr.lastLine())
	}
	return nil
}

// tailBuffer keeps the last bytes written to it.
type tailBuffer struct{ text []byte }

// Write implements io.Writer.
func (b *tailBuffer) Write(p []byte) (int, error) {
	const limit = 500
	b.text = append(b.text, p...)
	b.text = bytes.Clone(b.text[max(0, len(b.text)-limit):])
	return len(p), nil
}

func (b *tailBuffer) lastLine() string {
	lines := strings.Split(strings.TrimSpace(string(b.text)), "\n")
	return strings.ToValidUTF8(lines[len(lines)-1], "")
}
