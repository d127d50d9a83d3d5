// This file recovers running tasks after a supervisor crash or upgrade.

package supervise

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/supervise/internal/logpump"
	"github.com/cluster/cluster/internal/timeutil"
)

// reexecTask is one task's state across a re-exec. It has more than the journal does.
type reexecTask struct {
	Record taskRecord
	Child  bool
	PIDFD  int
	Pipes  [2]int // -1 if there is none
}

// recoverTasks recovers the previous supervisor's tasks: from the journal after a crash, or from
// inherited, by ID, after a re-exec.
func (s *supervisor) recoverTasks(inherited map[string]reexecTask) error {
	records, err := s.journal.read(s.log)
	if err != nil {
		return err
	}
	old := s.openRecoveredFDs()
	defer old.close()
	seen := map[string]bool{}
	for _, r := range records {
		seen[r.Spec.ID] = true
		h, ok := inherited[r.Spec.ID]
		if !ok {
			h = reexecTask{Record: *r, PIDFD: -1, Pipes: [2]int{-1, -1}}
		}
		s.resumeTask(h, old)
	}
	for id, h := range inherited {
		if !seen[id] { // the disk was too full to journal it
			s.resumeTask(h, old)
		}
	}
	if s.hasUnfinishedTasks() {
		s.ensureHolder() // before the old holder is killed
	}
	return s.removeStalePipes()
}

// resumeTask continues supervising a recovered task.
func (s *supervisor) resumeTask(h reexecTask, old recoveredFDs) {
	t := newTask(h.Record)
	close(t.started)
	t.pidfd, t.isChild = h.PIDFD, h.Child
	s.mu.Lock()
	s.tasks[t.rec.Spec.ID] = t
	s.mu.Unlock()
	r := &h.Record
	if r.Final {
		close(t.done)
		return
	}
	if r.isInterrupted(s.bootID) && s.resolveInterruptedStart(t, old) == outcomeNeverRan {
		s.log.Info("task had not started when the supervisor exited; it starts when the agent retries", "task", r.Spec.ID)
		s.cleanUpFailedStart(t)
		return
	}
	if g := s.processTree(t).cgroup; g != nil && s.cgroups.LimitsWereReset() && r.Boot == s.bootID && r.Exit == nil {
		if err := g.ReapplyLimits(r.Spec.cgroupLimits()); err != nil {
			s.log.Warn("cannot restore the resource limits of a running task", "task", r.Spec.ID, "err", err)
		}
	}
	s.noteNameFiles(r.Spec.view())
	s.killStaleExecs(t)
	s.reopenOutput(t, h.Pipes, old)
	switch {
	case r.Exit != nil:
		s.goTracked(func() { s.cleanUpTask(t) })
	case r.Boot != s.bootID:
		s.onTaskExit(t, Exit{Unknown: true, Reboot: true, At: time.Now().UTC(), Message: "the host rebooted while the task was running"})
	case r.PID == 0 && t.pidfd < 0:
		s.onTaskExit(t, interruptedExit())
	case h.Child:
		s.reaper.adopt(r.PID, func(e Exit) { s.onTaskExit(t, e) })
	default:
		s.watchNonChild(t, old)
	}
}

// watchNonChild waits for the exit of a task that is not a child of this process.
func (s *supervisor) watchNonChild(t *task, old recoveredFDs) {
	if t.pidfd < 0 {
		fd, err := openProcess(t.rec.PID, t.rec.Start)
		if err != nil {
			fd = old.takePidfd(t.rec.Inode)
		}
		if fd < 0 {
			s.onTaskExit(t, s.nonChildExit(t))
			return
		}
		t.pidfd = fd
	}
	s.pump.WatchProcess(t.pidfd, func() {
		s.goTracked(func() {
			if e := s.nonChildExit(t); s.ctx.Err() == nil { // otherwise the next supervisor may learn more
				s.onTaskExit(t, e)
			}
		})
	})
}

// nonChildExit determines the exit status of a process that was not a child.
func (s *supervisor) nonChildExit(t *task) Exit {
	for deadline := time.Now().Add(reapTimeout); ; timeutil.Sleep(s.ctx, 5*time.Millisecond) {
		if w, ok := readExitStatus(t.rec.PID, t.rec.Start, t.pidfd); ok {
			e := exitFromWaitStatus(w)
			e.At = time.Now().UTC()
			return e
		}
		if t.pidfd < 0 || time.Now().After(deadline) || s.ctx.Err() != nil {
			break
		}
	}
	return Exit{Unknown: true, At: time.Now().UTC(), Message: "the task exited while no supervisor was running; its exit status is unknown"}
}

// reopenOutput resumes collecting a task's output.
func (s *supervisor) reopenOutput(t *task, pipes [2]int, old recoveredFDs) {
	if t.rec.Terminal != 0 {
		fd := pipes[0]
		if fd < 0 {
			fd = old.takeTerminal(t.rec.Terminal)
		}
		if fd >= 0 {
			if err := s.collectTerminal(t, fd); err != nil {
				s.log.Error("cannot collect the output of a running task; it will block on writes", "task", t.rec.Spec.ID, "err", err)
			}
		}
		return
	}
	for i, out := range []Output{t.rec.Spec.Stdout, t.rec.Spec.Stderr} {
		fd := pipes[i]
		if out.Name == "" {
			continue
		}
		var err error
		if fd < 0 {
			fd, err = unix.Open(s.pipePath(t.rec.Spec.ID, i), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
			if err == unix.ENOENT {
				continue // already drained, or never created
			}
		}
		if err == nil {
			t.streams[i], err = s.pump.Add(fd, logpump.Output(out))
		}
		if err != nil {
			s.log.Error("cannot collect the output of a running task; it will block on writes", "task", t.rec.Spec.ID, "err", err)
		}
	}
}

// removeStalePipes removes pipes that belong to no unfinished task.
func (s *supervisor) removeStalePipes() error {
	used := map[string]bool{}
	s.mu.Lock()
	for id, t := range s.tasks {
		if !t.rec.Final {
			used[s.pipePath(id, 0)], used[s.pipePath(id, 1)] = true, true
		}
	}
	s.mu.Unlock()
	entries, err := os.ReadDir(s.pipeDir)
	if err != nil {
		return fmt.Errorf("read pipes: %w", err)
	}
	for _, e := range entries {
		if path := filepath.Join(s.pipeDir, e.Name()); !used[path] {
			os.Remove(path)
		}
	}
	return nil
}
