// This file stops the tasks when the supervisor shuts down, each with its stop signal and grace
// period. No agent is running at that point of a host shutdown.

package supervise

import (
	"cmp"
	"sync"
	"syscall"
	"time"
)

// defaultStopPolicy applies to a task for which no agent has set one.
var defaultStopPolicy = StopPolicy{Signal: syscall.SIGTERM, GracePeriod: 30 * time.Second}

// setStopPolicy journals how a shutdown stops the task.
func (s *supervisor) setStopPolicy(id string, policy StopPolicy) error {
	t, err := s.findTask(id)
	if err != nil {
		return err
	}
	t.saveMu.Lock() // so that the record of an exit is written after this one
	defer t.saveMu.Unlock()
	s.mu.Lock()
	if t.rec.Exit != nil || t.rec.Stop == policy {
		s.mu.Unlock()
		return nil
	}
	t.rec.Stop = policy
	r := t.rec
	s.mu.Unlock()
	return s.journal.write(&r)
}

// shutDown stops the tasks if so configured, and stops the holder if none is left.
func (s *supervisor) shutDown(status int) (int, error) {
	if s.config.Standing {
		s.terminateTasks()
	}
	if s.config.StopTasks || s.config.Standing {
		s.killTasks()
	}
	if !s.hasUnfinishedTasks() {
		s.stopHolder()
	}
	return status, nil
}

// terminateTasks stops all tasks in parallel, and waits until each has exited or was killed, or
// another signal arrives.
func (s *supervisor) terminateTasks() {
	s.reaper.reap() // these tasks have exited by themselves
	var stops sync.WaitGroup
	var longest time.Duration
	s.mu.Lock()
	s.stopping = true
	for id, t := range s.tasks {
		if !t.rec.Final {
			policy := cmp.Or(t.rec.Stop, defaultStopPolicy)
			longest = max(longest, policy.GracePeriod)
			stops.Go(func() { s.terminateTask(id, policy) })
		}
	}
	s.mu.Unlock()
	s.log.Info("stopping all tasks", "grace", longest)
	if s.config.Stopping != nil {
		s.config.Stopping(longest + killTimeout)
	}
	done := make(chan struct{})
	s.goTracked(func() {
		stops.Wait()
		close(done)
	})
	for {
		select {
		case <-s.sigchld:
			s.reaper.reap()
		case <-s.signals:
			return
		case <-done:
			return
		}
	}
}

// terminateTask sends the stop signal, and kills the task after the grace period. It ignores
// errors: the task has exited, or is left to killTasks.
func (s *supervisor) terminateTask(id string, policy StopPolicy) {
	t, err := s.findTask(id)
	if err != nil {
		return
	}
	s.signal(id, int(policy.Signal))
	s.freeze(id, false) // a volume backup may have frozen it
	select {
	case <-t.done:
	case <-s.ctx.Done():
	case <-time.After(policy.GracePeriod):
		s.log.Warn("task did not stop in time, killing it", "task", id, "grace", policy.GracePeriod)
		s.kill(id)
	}
}

// killTasks kills all tasks, and waits until they are gone or another signal arrives.
func (s *supervisor) killTasks() {
	s.mu.Lock()
	var all []*task
	for id, t := range s.tasks {
		if !t.rec.Final {
			all = append(all, t)
			s.goTracked(func() { s.kill(id) })
		}
	}
	s.mu.Unlock()
	for _, t := range all {
		for waiting := true; waiting; {
			select {
			case <-t.done:
				waiting = false
			case <-s.sigchld:
				s.reaper.reap()
			case <-s.signals:
				s.log.Warn("received a stop signal while killing tasks; some may keep running")
				return
			case <-time.After(killTimeout):
				s.log.Error("cannot kill task", "task", t.rec.Spec.ID)
				waiting = false
			}
		}
	}
}

// hasUnfinishedTasks reports whether any task is running or not yet cleaned up.
func (s *supervisor) hasUnfinishedTasks() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.tasks {
		if !t.rec.Final {
			return true
		}
	}
	return false
}
