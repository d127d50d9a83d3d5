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

// partialStart are what is left of a start that the end of the supervisor interrupted. They are taken by the next one, which
// has the lock of the directory: the one before has forked for the last time, and what it forked executes its program
// or has ended, for until then a child holds the lock too.
type partialStart struct {
	hasPidfd  bool // the keeper knows the main process
	notForked bool // the record says that nothing was forked
	// hasCgroup says that the task was to be born in a group of the unified hierarchy. What that group tells follows.
	hasCgroup  bool
	cgroupUsed bool // something is in it, or was: it has used processor time; true as well if that cannot be read
}

// startOutcome is what became of a task whose start was interrupted.
type startOutcome uint8

const (
	outcomeUnknown  startOutcome = iota // it may have run, and nobody knows its main process
	outcomeNeverRan                     // its program never ran
	outcomeFound                        // its main process is known, living or dead
)

// outcome decides. Never is said only where it is certain, as the task is then started once more. Nobody knows on kernels
// before 6.15, without groups, or if the keeper was killed too: that counts as a failure.
func (p partialStart) outcome() startOutcome {
	switch {
	case p.hasPidfd:
		return outcomeFound
	case p.notForked, p.hasCgroup && !p.cgroupUsed:
		return outcomeNeverRan
	}
	return outcomeUnknown
}

// isInterrupted reports whether the record is of a start of which neither success nor failure was seen.
func (r *taskRecord) isInterrupted(boot string) bool {
	return r.PID == 0 && r.Exit == nil && r.Boot == boot
}

// resolveInterruptedStart finds out what became of a task whose start was interrupted. If its main process is known, it is the task's
// from now on.
func (s *supervisor) resolveInterruptedStart(t *task, old recoveredFDs) startOutcome {
	tr := s.processTree(t)
	fd := old.findMainProcess(tr)
	found := partialStart{hasPidfd: fd >= 0, notForked: t.rec.NotForked}
	if tr.cgroup != nil && tr.cgroup.manager.unified != "" {
		found.hasCgroup, found.cgroupUsed = true, tr.cgroup.wasUsed()
	}
	outcome := found.outcome()
	if outcome == outcomeFound {
		s.adoptPidfd(t, fd)
	}
	return outcome
}

// adoptPidfd makes the process behind a pidfd a task's main process.
func (s *supervisor) adoptPidfd(t *task, pidfd int) {
	pid := pidOf(pidfd)
	st, err := readStat(pid)
	if err != nil || pidOf(pidfd) != pid {
		pid, st = 0, procStat{} // it ended and was reaped
	}
	s.mu.Lock()
	t.rec.PID, t.rec.Start, t.rec.Inode, t.rec.NotForked = pid, st.start, pidfdInode(pidfd), false
	t.pidfd = pidfd
	s.mu.Unlock()
	if err := s.save(t); err != nil {
		s.log.Error("cannot yet record a task whose start was interrupted", "task", t.rec.Spec.ID, "err", err)
	}
}

// beforeForkHook returns what is to be done on the forking thread just before the fork: what enter does, if anything, and to
// take down that the task may run from now on, where its group would not tell.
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

// interruptedExit is the exit of a task that may have run.
func interruptedExit() Exit {
	return Exit{Unknown: true, At: time.Now().UTC(), Message: "the task's start was interrupted because the supervisor exited; it is unknown whether the task ran"}
}

// findMainProcess returns a descriptor of the process of a tree that the supervisor before this one forked, which is its main
// process, or -1 if the keeper has none.
func (r recoveredFDs) findMainProcess(of processTree) int {
	for inode := range r.pidfds {
		fd := r.takePidfd(inode)
		if fd >= 0 && of.owns(fd) {
			return fd
		}
		if fd >= 0 {
			unix.Close(fd)
		}
	}
	return -1
}

// owns reports whether the process behind a pidfd is one of the tree, or was until it ended. Of what has ended only a
// group of the unified hierarchy tells, and only on Linux 6.15 and newer.
func (t processTree) owns(pidfd int) bool {
	pid := pidOf(pidfd)
	if t.cgroup == nil {
		return pid > 0 && hasEnv(pid, MarkerEnv+"="+t.id)
	}
	if pids, err := t.cgroup.pids(); err == nil && pid > 0 && slices.Contains(pids, pid) {
		return true
	}
	info := unix.PidfdInfo{Mask: unix.PIDFD_INFO_CGROUPID | unix.PIDFD_INFO_EXIT}
	if err := pidfdInfo(pidfd, &info); err != nil || info.Mask&unix.PIDFD_INFO_CGROUPID == 0 {
		return false
	}
	var st unix.Stat_t
	return t.cgroup.manager.unified != "" && unix.Stat(t.cgroup.unifiedDir(), &st) == nil && st.Ino == info.Cgroupid
}

// wasUsed reports whether something is or ever was in the group of the unified hierarchy, which then has used processor
// time. A group that is not there has not been made: its end is on record before it is removed.
func (g *cgroupGroup) wasUsed() bool {
	if _, err := os.Stat(g.unifiedDir()); os.IsNotExist(err) {
		return false
	}
	pids, err := g.pids()
	if err != nil || len(pids) > 0 || readTable(g.unifiedDir(), "cgroup.events")["populated"] != 0 {
		return true
	}
	time, known := readTable(g.unifiedDir(), "cpu.stat")["usage_usec"]
	return !known || time != 0
}

// pidOf is the number of the process behind a pidfd, -1 if it was reaped.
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
