// This file implements the supervisor's side of held input pipes; see heldInput.

package supervise

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// inputPipe is the write end of a process's standard input. It does not survive a re-exec.
type inputPipe struct {
	file *os.File
	task string // to kill if the agent exits; "" for an exec command
}

func (s *supervisor) holdInput(sess *session, q request) error {
	file, err := os.OpenFile(q.Files[0], os.O_WRONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return fmt.Errorf("open standard input: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if sess.closed {
		return file.Close()
	}
	sess.inputs[q.ExecID] = inputPipe{file, q.Task}
	return nil
}

// endInput handles verbEndInput and verbReleaseInput.
func (s *supervisor) endInput(sess *session, q request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if pipe, held := sess.inputs[q.ExecID]; held {
		pipe.file.Close()
	}
	if q.Verb == verbReleaseInput {
		delete(sess.inputs, q.ExecID)
	}
}

// abandonInputs kills the attached tasks of an agent that has disconnected, and closes its input
// pipes. Its exec commands must have been killed.
func (s *supervisor) abandonInputs(sess *session) {
	s.mu.Lock()
	pipes := sess.inputs
	sess.inputs = nil
	s.mu.Unlock()
	for _, pipe := range pipes {
		if err := s.kill(pipe.task); err != nil && !errors.Is(err, ErrUnknownTask) {
			s.log.Warn("attached task is still running after its agent exited", "task", pipe.task, "err", err)
		}
		pipe.file.Close()
	}
}
