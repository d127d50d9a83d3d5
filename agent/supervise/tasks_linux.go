// This file starts, signals and kills tasks, and cleans up after they exit.

package supervise

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/supervise/internal/cgroup"
	"github.com/cluster/cluster/agent/supervise/internal/logpump"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// killTimeout limits one attempt to kill a process tree.
	killTimeout = time.Minute

	// drainTimeout is how long an exit report waits for output that a full disk cannot take.
	// Draining continues afterwards.
	drainTimeout = 10 * time.Second

	// exitDiskTimeout is how long an exit report waits for one step on the disk, and reapDiskTimeout
	// how long the reaper does. The steps continue afterwards.
	exitDiskTimeout = 15 * time.Second
	reapDiskTimeout = 2 * time.Second

	// reapTimeout is how long to wait for another parent to reap a process whose exit status is
	// needed.
	reapTimeout = 3 * time.Second
)

// task is the supervisor's state of one task. Mutable fields are guarded by supervisor.mu.
type task struct {
	started chan struct{} // closed once the start has succeeded or failed
	err     error         // why the start failed; read after started
	done    chan struct{} // closed once rec is final

	forkMu    sync.Mutex // see processTree
	saveMu    sync.Mutex // serializes writes of its record
	rec       taskRecord
	isChild   bool         // this process reaps it
	unsaved   bool         // its exit is not journaled; used only in exitSteps
	exitSteps diskio.Queue // the disk operations after its exit
	pidfd     int
	streams   [2]*logpump.Stream // nil for a stream without a pipe
}

func newTask(r taskRecord) *task {
	return &task{rec: r, pidfd: -1, started: make(chan struct{}), done: make(chan struct{})}
}

// processTree returns the task's processes. It may be called after the task has started, or by the
// goroutine that starts it.
func (s *supervisor) processTree(t *task) processTree {
	s.mu.Lock()
	defer s.mu.Unlock()
	tr := processTree{id: t.rec.Spec.ID, pid: t.rec.PID, start: t.rec.Start, forkMu: &t.forkMu}
	if t.rec.Boot != s.bootID {
		tr.pid = 0 // the PID may have been reused
	}
	if s.cgroups != nil && t.rec.Cgroup != "" {
		tr.cgroup = s.cgroups.WithUnifiedParent(t.rec.Unified).Group(t.rec.Cgroup)
	}
	return tr
}

func (s *supervisor) findTask(id string) (*task, error) {
	s.mu.Lock()
	t := s.tasks[id]
	s.mu.Unlock()
	if t == nil {
		return nil, fmt.Errorf("task %q: %w", id, ErrUnknownTask)
	}
	<-t.started
	if t.err != nil {
		return nil, fmt.Errorf("task %q: %w", id, ErrUnknownTask)
	}
	return t, nil
}

// save journals the task's current record.
func (s *supervisor) save(t *task) error {
	t.saveMu.Lock()
	defer t.saveMu.Unlock()
	s.mu.Lock()
	r := t.rec
	s.mu.Unlock()
	return s.journal.write(&r)
}

func (s *supervisor) status(t *task) Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return t.rec.status()
}

// startTask starts a task unless its ID is already known. stdio, if set, has the paths of its
// standard streams.
func (s *supervisor) startTask(spec Spec, stdio [3]string) (Status, error) {
	if err := spec.validate(); err != nil {
		return Status{}, err
	}
	if spec.Box != nil { // before anything is created or removed
		if err := spec.Box.Check(); err != nil {
			return Status{}, &TaskError{"start", spec.ID, &unrunnableError{err}}
		}
	}
	s.reexecMu.RLock()
	defer s.reexecMu.RUnlock()
	env := spec.Env
	spec.Env = nil
	spec.Dir = cmp.Or(spec.Dir, "/")
	fresh := newTask(taskRecord{Version: recordVersion, Spec: spec, Boot: s.bootID, StartedAt: time.Now().UTC()})
	if s.cgroups != nil {
		fresh.rec.Cgroup, fresh.rec.Unified = fileName(spec.ID), s.cgroups.UnifiedParent()
	}
	fresh.rec.NotForked = fresh.rec.Unified == ""
	s.mu.Lock()
	t := s.tasks[spec.ID]
	if t == nil && s.stopping {
		s.mu.Unlock()
		return Status{}, errStopping
	}
	if t == nil {
		s.tasks[spec.ID] = fresh
	}
	s.mu.Unlock()
	if t != nil {
		<-t.started
		return s.status(t), t.err
	}
	t = fresh
	err := s.launchTask(t, env, stdio)
	if err != nil {
		err = &TaskError{"start", spec.ID, err}
		s.cleanUpFailedStart(t)
	}
	t.err = err
	close(t.started)
	s.notifyTasksChanged()
	return s.status(t), err
}

// launchTask journals the task and then forks it, so that nothing ever runs that the next
// supervisor would not find.
func (s *supervisor) launchTask(t *task, env []string, stdio [3]string) error {
	spec := t.rec.Spec
	if err := s.fence.checkTask(spec.ID); err != nil { // the task is already listed, so a later expiry kills it
		return err
	}
	cred, path, err := resolveCommand(spec, env)
	if err != nil {
		return err
	}
	if err := s.save(t); err != nil {
		return err
	}
	files, err := s.openOutput(t, cred, stdio)
	defer func() {
		for _, fd := range files {
			unix.Close(int(fd))
		}
	}()
	if err != nil {
		return err
	}
	b := spawnAttr{
		path:        path,
		argv:        append([]string{spec.Command}, spec.Args...),
		oomScoreAdj: spec.OOMScoreAdj, cores: spec.Cores,
		attr: &syscall.ProcAttr{
			Dir:   spec.Dir,
			Env:   withMarker(env, spec.ID),
			Files: files,
			Sys:   &syscall.SysProcAttr{Setsid: true, Credential: cred},
		},
		onExit: func(e Exit) { s.onTaskExit(t, e) },
		onStart: func(pid, pidfd int) {
			s.runTestHook(pointForked, t)
			st, _ := readStat(pid)
			s.mu.Lock()
			t.rec.PID, t.rec.Start, t.rec.Inode = pid, st.start, pidfdInode(pidfd)
			t.pidfd, t.isChild = pidfd, true
			s.mu.Unlock()
		},
	}
	g := s.processTree(t).cgroup
	filtered := false // set before the container is created
	switch v := spec.view(); {
	case v.Box != nil:
		b.inContainer(func(p container.Program) (*container.Launcher, error) {
			p.DeviceFilter = filtered
			entry, err := v.CreateContainer(p, b.attr)
			if err == nil && v.Box.Terminal {
				err = s.collectTerminal(t, entry.Terminal())
			}
			if err != nil && entry != nil {
				entry.Close()
			}
			return entry, err
		}, spec, g)
		defer b.close()
	case !v.IsZero():
		b.setUpNamespaces = func(*spawnAttr) error { return container.Isolate(v, needsNoNewPrivs(cred)) }
		s.noteNameFiles(v)
	}
	if g != nil {
		fd, err := b.inCgroup(g, spec.cgroupLimits())
		if err != nil {
			return err
		}
		defer unix.Close(fd)
	}
	if filtered, err = s.restrictDevices(g, spec.Box); err != nil {
		return err
	}
	b.beforeFork = s.beforeForkHook(t, b.beforeFork)
	s.ensureHolder()
	if err := s.reaper.spawn(b); err != nil {
		return newExecCheck(spec, cred).explainFailure(path, err)
	}
	if err := s.save(t); err != nil {
		s.log.Error("task is running, but a supervisor restart may kill it", "task", spec.ID, "err", err)
	}
	return nil
}

// openOutput creates the pipes and returns the task's descriptors 0, 1 and 2, which the caller
// closes.
func (s *supervisor) openOutput(t *task, cred *syscall.Credential, stdio [3]string) ([]uintptr, error) {
	if stdio[0] != "" {
		return openExecFiles(stdio, false, cred)
	}
	var files []uintptr
	null, err := unix.Open("/dev/null", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/null: %w", err)
	}
	box := t.rec.Spec.Box
	in := null
	if box != nil && box.Input {
		defer unix.Close(null)
		if in, err = openIdleStdin(); err != nil {
			return nil, err
		}
	}
	files = append(files, uintptr(in))
	for i, out := range []Output{t.rec.Spec.Stdout, t.rec.Spec.Stderr} {
		if out.Name == "" || box != nil && box.Terminal { // the container creates the terminal
			fd, err := unix.FcntlInt(uintptr(null), unix.F_DUPFD_CLOEXEC, 0)
			if err != nil {
				return files, fmt.Errorf("open /dev/null: %w", err)
			}
			files = append(files, uintptr(fd))
			continue
		}
		p, err := makePipe(s.pipePath(t.rec.Spec.ID, i), cred)
		if err != nil {
			return files, err
		}
		if t.streams[i], err = s.pump.Add(p.r, logpump.Output(out)); err != nil {
			p.close()
			return files, err
		}
		files = append(files, uintptr(p.w))
	}
	return files, nil
}

// pipeSuffixes end the names of a task's stdout and stderr pipes.
var pipeSuffixes = [2]string{".out", ".err"}

func (s *supervisor) pipePath(id string, i int) string {
	return filepath.Join(s.pipeDir, fileName(id)+pipeSuffixes[i])
}

// withMarker sets MarkerEnv in a task's environment, replacing any existing value.
func withMarker(env []string, id string) []string {
	env = slices.DeleteFunc(slices.Clone(env), func(e string) bool { return strings.HasPrefix(e, MarkerEnv+"=") })
	return append(env, MarkerEnv+"="+id)
}

// cleanUpFailedStart removes everything of a task that could not start.
func (s *supervisor) cleanUpFailedStart(t *task) {
	id := t.rec.Spec.ID
	s.closeOutput(t)
	if tr := s.processTree(t); tr.cgroup != nil {
		if err := tr.cgroup.Remove(s.ctx); err != nil {
			s.log.Warn("cannot remove the cgroup of a task that failed to start", "task", id, "err", err)
		}
	}
	s.removeWritableLayer(t.rec.Spec)
	if err := s.journal.remove(id); err != nil {
		s.log.Warn("cannot remove the record of a task that failed to start", "task", id, "err", err)
	}
	s.mu.Lock()
	delete(s.tasks, id)
	s.mu.Unlock()
}

func (s *supervisor) closeOutput(t *task) {
	s.unlinkPipes(t)
	for _, st := range t.streams {
		if st != nil {
			s.pump.Remove(st)
		}
	}
}

func (s *supervisor) unlinkPipes(t *task) {
	for i := range t.streams {
		os.Remove(s.pipePath(s.status(t).ID, i))
	}
}

// exitStep runs step after the earlier ones, and waits at most for the timeout, so that the agent
// learns of the exit even if the disk hangs. step must lock supervisor.mu to read the task's record.
func (t *task) exitStep(timeout time.Duration, step func()) {
	_ = t.exitSteps.Do(timeout, func() error { step(); return nil })
}

// onTaskExit journals the exit of the main process while it is still a zombie, and starts the
// cleanup.
func (s *supervisor) onTaskExit(t *task, e Exit) {
	s.mu.Lock()
	e.Interrupted = s.stopping
	t.rec.Exit = &e
	s.mu.Unlock()
	id := s.status(t).ID
	t.exitStep(reapDiskTimeout, func() {
		if err := s.save(t); err != nil {
			t.unsaved = true
			s.log.Error("cannot record task exit yet", "task", id, "err", err)
		}
	})
	s.goTracked(func() { s.cleanUpTask(t) })
}

// cleanUpTask kills the remaining processes and drains the pipes. Only then does it finalize and
// report the exit. The next supervisor can safely repeat each step.
func (s *supervisor) cleanUpTask(t *task) {
	defer t.exitSteps.Flush()
	<-t.started
	id, spec := t.rec.Spec.ID, t.rec.Spec
	tr := s.processTree(t)
	for s.ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(s.ctx, killTimeout)
		err := tr.kill(ctx)
		cancel()
		if err == nil {
			break
		}
		s.log.Error("task exited, but its child processes are still running", "task", id, "err", err)
		timeutil.Sleep(s.ctx, time.Second)
	}
	if s.ctx.Err() != nil {
		return
	}
	// First, because it may have filled the disk that the other steps need.
	t.exitStep(exitDiskTimeout, func() { s.removeWritableLayer(spec) })
	drained := s.drainOutput(t)
	e := *t.rec.Exit // it no longer changes
	if tr.cgroup != nil {
		e.OOMKilled = tr.cgroup.OOMKills() > 0
		t.exitStep(exitDiskTimeout, func() { s.removeCgroup(t, tr.cgroup) })
	}
	if s.ctx.Err() != nil {
		return
	}
	t.exitStep(exitDiskTimeout, func() { s.unlinkPipes(t) }) // so that an agent that learns of the start late cannot open them
	s.finalizeExit(t, e)
	for _, ch := range drained {
		select {
		case <-ch:
		case <-s.ctx.Done():
			return
		}
	}
	s.closeOutput(t)
}

// removeCgroup removes an exited task's cgroup. The exit must be journaled first: a task with
// neither would be taken for one that never ran.
func (s *supervisor) removeCgroup(t *task, g *cgroup.Group) {
	var err error
	if t.unsaved {
		err = s.save(t)
	}
	if err == nil {
		ctx, cancel := context.WithTimeout(s.ctx, 10*time.Second)
		defer cancel()
		err = g.Remove(ctx)
	}
	if err != nil && s.ctx.Err() == nil {
		s.log.Warn("cannot remove cgroup", "task", s.status(t).ID, "err", err)
	}
}

// drainOutput drains the pipes, waiting at most drainTimeout. The channels are closed when they are
// empty.
func (s *supervisor) drainOutput(t *task) []<-chan struct{} {
	var all []<-chan struct{}
	for _, st := range t.streams {
		if st != nil {
			all = append(all, s.pump.Drain(st))
		}
	}
	timeout := time.NewTimer(drainTimeout)
	defer timeout.Stop()
	for _, ch := range all {
		select {
		case <-ch:
		case <-timeout.C:
			s.log.Warn("task exited, but its output cannot be written to disk yet", "task", t.rec.Spec.ID)
			return all
		case <-s.ctx.Done():
			return all
		}
	}
	return all
}

// finalizeExit journals the final exit and reports it.
func (s *supervisor) finalizeExit(t *task, e Exit) {
	s.reexecMu.RLock() // a re-exec must not pass on a descriptor that is being closed
	defer s.reexecMu.RUnlock()
	s.mu.Lock()
	r := t.rec
	s.mu.Unlock()
	r.Exit, r.Final = &e, true
	t.exitStep(exitDiskTimeout, func() {
		if err := s.journal.write(&r); err != nil {
			s.log.Error("task exit was reported, but cannot be recorded", "task", r.Spec.ID, "err", err)
		}
	})
	s.mu.Lock()
	t.rec = r // the exit is visible from here on
	if t.pidfd >= 0 {
		unix.Close(t.pidfd)
		t.pidfd = -1
	}
	close(t.done) // under the lock, because a caller that has listed the exit may forget the task
	s.mu.Unlock()
	s.notifyTasksChanged()
	s.mu.Lock()
	to, status := s.session, t.rec.status()
	s.mu.Unlock()
	if to != nil {
		to.send(reply{Status: &status})
	}
}

func (s *supervisor) signal(id string, sig int) error {
	t, err := s.findTask(id)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.rec.Exit != nil || t.pidfd < 0 {
		return fmt.Errorf("signal task %q: %w", id, ErrExited)
	}
	err = unix.PidfdSendSignal(t.pidfd, unix.Signal(sig), nil, 0)
	if err == unix.ESRCH {
		err = ErrExited
	}
	if err != nil {
		return fmt.Errorf("signal task %q: %w", id, err)
	}
	return nil
}

func (s *supervisor) kill(id string) error {
	t, err := s.findTask(id)
	if err != nil {
		return err
	}
	s.mu.Lock()
	final := t.rec.Final
	s.mu.Unlock()
	if final {
		return nil
	}
	ctx, cancel := context.WithTimeout(s.ctx, killTimeout)
	defer cancel()
	return s.processTree(t).kill(ctx)
}

func (s *supervisor) list() []Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]Status, 0, len(s.tasks))
	for _, t := range s.tasks {
		if t.rec.PID != 0 || t.rec.Exit != nil { // skip tasks that are still starting
			all = append(all, t.rec.status())
		}
	}
	slices.SortFunc(all, func(a, b Status) int { return strings.Compare(a.ID, b.ID) })
	return all
}

func (s *supervisor) forget(id string) error {
	s.reexecMu.RLock()
	defer s.reexecMu.RUnlock()
	t, err := s.findTask(id)
	if errors.Is(err, ErrUnknownTask) {
		return nil
	}
	select {
	case <-t.done:
	default:
		return fmt.Errorf("remove record of task %q: it is still running", id)
	}
	t.exitSteps.Flush() // the next attempt reuses the task's directories
	if err := s.journal.remove(id); err != nil {
		return err
	}
	s.mu.Lock()
	delete(s.tasks, id)
	s.mu.Unlock()
	return nil
}

func (s *supervisor) stats(id string) (Stats, error) {
	t, err := s.findTask(id)
	if err != nil {
		return Stats{}, err
	}
	s.mu.Lock()
	ended := t.rec.Exit != nil
	s.mu.Unlock()
	if ended {
		return Stats{}, fmt.Errorf("get stats of task %q: %w", id, ErrExited)
	}
	st, err := s.processTree(t).stats()
	if err != nil {
		return Stats{}, fmt.Errorf("get stats of task %q: %w", id, err)
	}
	return st, nil
}

// needsNoNewPrivs reports whether a process of this user must be unable to gain privileges, because
// the job controls the files that it sees.
func needsNoNewPrivs(cred *syscall.Credential) bool { return cred != nil && cred.Uid != 0 }
