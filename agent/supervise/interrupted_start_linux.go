package supervise

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// partialStart is the evidence left by a task start that a supervisor crash interrupted. The next
// supervisor collects it while holding the directory lock. By then the previous one can fork no
// more, and its child has executed the command or exited, because until then the child shares the
// lock.
type partialStart struct {
	hasPidfd  bool // the descriptor holder has the main process's pidfd
	notForked bool // the record says that nothing was forked
	// hasCgroup means that the task was to start in a v2 cgroup, so cgroupUsed is valid.
	hasCgroup  bool
	cgroupUsed bool // the cgroup has processes or has used CPU time; also true if it is unreadable
}

// startOutcome is what became of a task whose start was interrupted.
type startOutcome uint8

const (
	outcomeUnknown  startOutcome = iota // it may have run, and its main process is unknown
	outcomeNeverRan                     // its command never ran
	outcomeFound                        // its main process is known, alive or dead
)

// outcome returns outcomeNeverRan only if that is certain, because the task is then started again.
// The outcome may be unknown on kernels before 6.15, without cgroups, or if the descriptor holder
// was killed too; that counts as a failure.
func (p partialStart) outcome() startOutcome {
	switch {
	case p.hasPidfd:
		return outcomeFound
	case p.notForked, p.hasCgroup && !p.cgroupUsed:
		return outcomeNeverRan
	}
	return outcomeUnknown
}

// isInterrupted reports whether the record is of a start in this boot that neither succeeded nor
// failed.
func (r *taskRecord) isInterrupted(boot string) bool {
	return r.PID == 0 && r.Exit == nil && r.Boot == boot
}

// resolveInterruptedStart determines the outcome of an interrupted start. If it finds the main
// process, the task adopts it.
func (s *supervisor) resolveInterruptedStart(t *task, old recoveredFDs) startOutcome {
	tr := s.processTree(t)
	fd := old.findMainProcess(tr)
	found := partialStart{hasPidfd: fd >= 0, notForked: t.rec.NotForked}
	if tr.cgroup != nil && tr.cgroup.UnifiedDir() != "" {
		found.hasCgroup, found.cgroupUsed = true, tr.cgroup.WasUsed()
	}
	outcome := found.outcome()
	if outcome == outcomeFound {
		s.adoptPidfd(t, fd)
	}
	return outcome
}

// adoptPidfd makes the pidfd's process the task's main process.
func (s *supervisor) adoptPidfd(t *task, pidfd int) {
	pid := pidOf(pidfd)
	st, err := readStat(pid)
	if err != nil || pidOf(pidfd) != pid {
		pid, st = 0, procStat{} // it has exited and been reaped
	}
	s.mu.Lock()
	t.rec.PID, t.rec.Start, t.rec.Inode, t.rec.NotForked = pid, st.start, pidfdInode(pidfd), false
	t.pidfd = pidfd
	s.mu.Unlock()
	if err := s.save(t); err != nil {
		s.log.Error("cannot yet record a task whose start was interrupted", "task", t.rec.Spec.ID, "err", err)
	}
}

// beforeForkHook returns the function to run on the forking thread just before the fork. It calls
// enter, if not nil, and journals that the task may run from now on, unless its cgroup would show
// that.
func (s *supervisor) beforeForkHook(t *task, enter func() error) func() error {
	return func() error {
		if enter != nil {
			if err := enter(); err != nil {
				return err
			}
		}
		s.runTestHook(pointFork, t)
		s.mu.Lock()
		notForked := t.rec.NotForked
		t.rec.NotForked = false
		s.mu.Unlock()
		if notForked {
			return s.save(t)
		}
		return nil
	}
}

func (s *supervisor) runTestHook(p startPoint, t *task) {
	if s.config.testHook != nil {
		s.config.testHook(p, t.rec.Spec.ID)
	}
}

// interruptedExit returns the exit of a task that may or may not have run.
func interruptedExit() Exit {
	return Exit{Unknown: true, At: time.Now().UTC(), Message: "the task's start was interrupted because the supervisor exited; it is unknown whether the task ran"}
}

// findMainProcess returns a pidfd of the tree's main process, which the previous supervisor forked,
// or -1 if the holder has none.
func (r recoveredFDs) findMainProcess(tree processTree) int {
	for inode := range r.pidfds {
		fd := r.takePidfd(inode)
		if fd >= 0 && tree.owns(fd) {
			return fd
		}
		if fd >= 0 {
			unix.Close(fd)
		}
	}
	return -1
}

// owns reports whether the pidfd's process belongs to the tree, or did until it exited. For an
// exited process this needs cgroup v2 and Linux 6.15.
func (t processTree) owns(pidfd int) bool {
	pid := pidOf(pidfd)
	if t.cgroup == nil {
		return pid > 0 && hasEnv(pid, MarkerEnv+"="+t.id)
	}
	if pids, err := t.cgroup.PIDs(); err == nil && pid > 0 && slices.Contains(pids, pid) {
		return true
	}
	info := unix.PidfdInfo{Mask: unix.PIDFD_INFO_CGROUPID | unix.PIDFD_INFO_EXIT}
	if err := pidfdInfo(pidfd, &info); err != nil || info.Mask&unix.PIDFD_INFO_CGROUPID == 0 {
		return false
	}
	var st unix.Stat_t
	return t.cgroup.UnifiedDir() != "" && unix.Stat(t.cgroup.UnifiedDir(), &st) == nil && st.Ino == info.Cgroupid
}

// pidOf returns the PID of a pidfd's process, or -1 if it has been reaped.
func pidOf(pidfd int) int {
	b, err := os.ReadFile(filepath.Join("/proc/self/fdinfo", strconv.Itoa(pidfd)))
	if err != nil {
		return -1
	}
	pid := -1
	for line := range bytes.Lines(b) {
		if _, err := fmt.Sscanf(string(line), "Pid:\t%d", &pid); err == nil {
			break
		}
	}
	return pid
}
