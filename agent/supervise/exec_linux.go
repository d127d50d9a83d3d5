// This file implements the supervisor's side of exec commands.

package supervise

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/supervise/internal/cgroup"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/timeutil"
)

// execEnv is set, in addition to MarkerEnv, for every exec command. Without its own cgroup, it
// distinguishes the command's processes from the task's.
const execEnv = "CLUSTER_ERRAND"

// execCgroupPrefix starts the names of exec cgroups, which are children of the task's cgroup.
const execCgroupPrefix = "errand-"

// execProc is an exec command in a task. It is not journaled, because it ends with the agent that
// requested it.
type execProc struct {
	number string
	tree   processTree
	cgroup *cgroup.Group // a child of the task's cgroup, or nil; see joinCgroup
	task   *cgroup.Group // the task's cgroup; nil without cgroups
	// keepBackground leaves the command's remaining processes to the task when it exits.
	keepBackground bool
}

// startExec starts a command in a running task for the session's agent. Its exit is sent once all
// its processes are gone or belong to the task.
func (s *supervisor) startExec(sess *session, q request) error {
	if q.Spec == nil { // see session.serve
		return errors.New("the supervisor was upgraded in the meantime: run the command again")
	}
	spec := *q.Spec
	if err := spec.validate(); err != nil {
		return err
	}
	s.reexecMu.RLock()
	defer s.reexecMu.RUnlock()
	t, err := s.findTask(spec.ID)
	if err != nil {
		return err
	}
	spec.Dir = cmp.Or(spec.Dir, "/")
	if err := s.fence.checkTask(spec.ID); err != nil {
		return err
	}
	// Until the fork, nothing may kill the task's cgroups, because in v1 the forking thread is in
	// them. A task that exits in the meantime then also kills the command.
	tree := s.processTree(t)
	tree.forkMu.Lock()
	defer tree.forkMu.Unlock()
	s.mu.Lock()
	ended := t.rec.Exit != nil
	pid, view := t.rec.PID, t.rec.Spec.view()
	limits := t.rec.Spec.cgroupLimits()
	s.lastExec++
	number := strconv.FormatUint(s.lastExec, 10)
	s.mu.Unlock()
	if ended {
		return &TaskError{"exec in", spec.ID, ErrExited}
	}
	spec.Box, spec.Mounts = view.Box, view.Mounts
	cred, path, err := resolveCommand(spec, spec.Env)
	if err != nil {
		return &TaskError{"exec in", spec.ID, err}
	}
	files, err := openExecFiles(q.Files, q.Terminal, cred)
	defer func() {
		for _, fd := range files {
			unix.Close(int(fd))
		}
	}()
	if err != nil {
		return &TaskError{"exec in", spec.ID, err}
	}
	e := &execProc{number: number, task: tree.cgroup, keepBackground: q.KeepBackground, tree: processTree{id: spec.ID, marker: execMarker(spec.ID, number), forkMu: tree.forkMu}}
	b := spawnAttr{
		path:        path,
		argv:        append([]string{spec.Command}, spec.Args...),
		oomScoreAdj: spec.OOMScoreAdj, cores: spec.Cores,
		attr: &syscall.ProcAttr{Dir: spec.Dir, Env: append(withMarker(spec.Env, spec.ID), e.tree.marker), Files: files, Sys: &syscall.SysProcAttr{Setsid: true, Setctty: q.Terminal, Credential: cred}},
		onStart: func(pid, pidfd int) {
			unix.Close(pidfd)
			st, _ := readStat(pid)
			e.tree.pid, e.tree.start = pid, st.start
		},
		onExit: func(exit Exit) { s.goTracked(func() { s.onExecExit(sess, q.ExecID, e, exit) }) },
	}
	switch {
	case view.Box != nil:
		b.inContainer(func(p container.Program) (*container.Launcher, error) { return view.Enter(pid, p, b.attr) }, spec, nil)
		defer b.close()
	case !view.IsZero():
		b.setUpNamespaces = func(*spawnAttr) error { return container.Join(pid, needsNoNewPrivs(cred)) }
	}
	if tree.cgroup != nil {
		fd, err := e.joinCgroup(&b, limits)
		if err != nil {
			return &TaskError{"exec in", spec.ID, err}
		}
		defer unix.Close(fd)
	}
	s.mu.Lock()
	gone := sess.closed
	sess.execs[q.ExecID] = e
	s.mu.Unlock()
	if gone {
		s.removeExecCgroup(e)
		return &TaskError{"exec in", spec.ID, errors.New("the agent is gone")}
	}
	if err := s.reaper.spawn(b); err != nil {
		s.mu.Lock()
		delete(sess.execs, q.ExecID)
		s.mu.Unlock()
		s.removeExecCgroup(e)
		return &TaskError{"exec in", spec.ID, newExecCheck(spec, cred).explainFailure(path, err)}
	}
	return nil
}

func execMarker(taskID, number string) string { return execEnv + "=" + taskID + "#" + number }

// joinCgroup makes the command fork into a child of the task's cgroup, which tracks its processes.
// Language runtimes size themselves by the limits in their own cgroup, so if the child would hide
// those, the command joins the task's cgroup as in Docker. Its processes are then found by session,
// ancestry and execEnv. The caller closes the descriptor after the fork.
func (e *execProc) joinCgroup(a *spawnAttr, limits cgroup.Limits) (int, error) {
	a.afterFork = e.task.LeaveThread
	hasLimits := max(limits.MemoryLimit, limits.CPUQuota, limits.PidsLimit) > 0
	if hasLimits && e.task.HidesLimitsFromSubgroups() && e.task.RecordExec(e.number) == nil {
		e.tree.within, a.beforeFork = e.task, e.task.EnterThread
		return e.task.SetCloneTarget(a.attr.Sys)
	}
	e.cgroup = e.task.Subgroup(execCgroupPrefix + e.number)
	if err := e.cgroup.Create(cgroup.Limits{}); err != nil {
		return -1, err
	}
	e.tree.cgroup = e.cgroup
	a.beforeFork = func() error { return errors.Join(e.task.EnterThread(), e.cgroup.EnterThread()) }
	return e.cgroup.SetCloneTarget(a.attr.Sys)
}

// openExecFiles opens a command's stdin, stdout and stderr at the agent's paths.
func openExecFiles(paths [3]string, terminal bool, cred *syscall.Credential) ([]uintptr, error) {
	var files []uintptr
	for i, path := range paths {
		mode := unix.O_RDONLY
		if i > 0 {
			mode = unix.O_WRONLY
		}
		if terminal {
			mode = unix.O_RDWR
		}
		// Do not block waiting for the other end if the agent is gone.
		fd, err := unix.Open(path, mode|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
		if err != nil {
			return files, fmt.Errorf("open stream %d: %w", i, err)
		}
		files = append(files, uintptr(fd))
		if err := unix.SetNonblock(fd, false); err != nil {
			return files, fmt.Errorf("open stream %d: %w", i, err)
		}
		if cred != nil && path != os.DevNull { // so that it can open /dev/stdout
			if err := unix.Fchown(fd, int(cred.Uid), int(cred.Gid)); err != nil {
				return files, fmt.Errorf("attach stream %d: %w", i, err)
			}
		}
	}
	return files, nil
}

// onExecExit kills the command's remaining processes, or leaves them to the task, and reports the
// exit to the agent.
func (s *supervisor) onExecExit(sess *session, id uint64, e *execProc, exit Exit) {
	if e.keepBackground && e.cgroup != nil { // otherwise the next supervisor would kill them as a stale command
		if err := e.cgroup.MoveProcessesTo(e.task); err != nil {
			s.log.Warn("cannot move the background processes of an exec command to its task; a supervisor restart will kill them", "task", e.tree.id, "err", err)
		}
	}
	for !e.keepBackground && s.ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(s.ctx, killTimeout)
		err := e.tree.kill(ctx)
		cancel()
		if err == nil {
			break
		}
		s.log.Error("exec command exited, but its child processes are still running", "task", e.tree.id, "err", err)
		timeutil.Sleep(s.ctx, time.Second)
	}
	s.removeExecCgroup(e)
	s.mu.Lock()
	delete(sess.execs, id)
	s.mu.Unlock()
	sess.send(reply{ExecID: id, Exit: &exit})
}

// removeExecCgroup undoes joinCgroup.
func (s *supervisor) removeExecCgroup(e *execProc) {
	if e.tree.within != nil {
		e.tree.within.ForgetExec(e.number)
	}
	if e.cgroup == nil {
		return
	}
	ctx, cancel := context.WithTimeout(s.ctx, time.Second)
	defer cancel()
	if err := e.cgroup.Remove(ctx); err != nil && s.ctx.Err() == nil { // it is removed later with the task's cgroup
		s.log.Debug("cannot remove the cgroup of an exec command", "task", e.tree.id, "err", err)
	}
}

// cancelExec kills a command of the session's agent. For a command that has exited or was lost in a
// re-exec, it sends an exit again, because the agent is waiting for one.
func (s *supervisor) cancelExec(sess *session, id uint64) error {
	s.mu.Lock()
	e := sess.execs[id]
	s.mu.Unlock()
	if e == nil {
		sess.send(reply{ExecID: id, Exit: &Exit{Unknown: true}})
		return nil
	}
	ctx, cancel := context.WithTimeout(s.ctx, killTimeout)
	defer cancel()
	return e.tree.kill(ctx)
}

// cancelAllExecs kills all commands of an agent that has disconnected.
func (s *supervisor) cancelAllExecs(sess *session) {
	s.mu.Lock()
	sess.closed = true
	all := slices.Collect(maps.Keys(sess.execs))
	s.mu.Unlock()
	for _, id := range all {
		if err := s.cancelExec(sess, id); err != nil {
			s.log.Warn("exec command is still running after its agent exited", "err", err)
		}
	}
}

// killStaleExecs kills the commands that the previous supervisor left in a running task, since no
// caller waits for them. Without cgroups they cannot be told from the task's processes, and end
// with the task.
func (s *supervisor) killStaleExecs(t *task) {
	tree := s.processTree(t)
	if tree.cgroup == nil {
		return
	}
	dirs, _ := filepath.Glob(filepath.Join(tree.cgroup.ProcsDir(), execCgroupPrefix+"*"))
	var stale []execProc
	for _, dir := range dirs {
		g := tree.cgroup.Subgroup(filepath.Base(dir))
		stale = append(stale, execProc{cgroup: g, tree: processTree{id: tree.id, cgroup: g}})
	}
	for _, number := range tree.cgroup.RecordedExecs() {
		stale = append(stale, execProc{number: number, tree: processTree{id: tree.id, within: tree.cgroup, marker: execMarker(tree.id, number)}})
	}
	for _, e := range stale {
		ctx, cancel := context.WithTimeout(s.ctx, killTimeout)
		if err := e.tree.kill(ctx); err != nil {
			s.log.Warn("cannot stop an exec command that a previous agent started", "task", tree.id, "err", err)
		}
		cancel()
		s.removeExecCgroup(&e)
	}
}
