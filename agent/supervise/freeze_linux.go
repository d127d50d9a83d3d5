// This file freezes tasks for volume backups. A task stays frozen only while the agent that asked for
// it is connected, so that it resumes even if no other agent starts.

package supervise

func (s *supervisor) freeze(id string, frozen bool) error {
	t, err := s.findTask(id)
	if err != nil {
		return err
	}
	return s.processTree(t).setFrozen(frozen)
}

// freezeFor freezes or thaws a task for an agent.
func (s *supervisor) freezeFor(sess *session, id string, frozen bool) error {
	if err := s.freeze(id, frozen); err != nil {
		return err
	}
	s.mu.Lock()
	if sess.frozen[id] = true; !frozen {
		delete(sess.frozen, id)
	}
	closed := sess.closed
	s.mu.Unlock()
	if closed {
		s.thawAll(sess)
	}
	return nil
}

// thawAll thaws the tasks that a disconnected agent has left frozen.
func (s *supervisor) thawAll(sess *session) {
	s.mu.Lock()
	ids := sess.frozen
	sess.frozen = map[string]bool{}
	s.mu.Unlock()
	for id := range ids {
		_ = s.freeze(id, false) // the task may be gone, and the next agent tries again
	}
}
