package supervise

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	minRestartDelay = 100 * time.Millisecond
	maxRestartDelay = 5 * time.Second

	// stableUptime is how long an agent must live for its crash not to count as one of a row.
	stableUptime = 10 * time.Second

	// agentOOMScore makes the kernel end tasks before the agent, and the agent before us.
	agentOOMScore = -500

	// agentCgroup is the agent's own place beside the tasks' cgroups, none of which has such a name.
	agentCgroup = "agent"
)

// agentProcess is the agent process there is, if any, and what is to become of it.
type agentProcess struct {
	pid          int // 0: none
	pidfd        int
	session      *session
	started      time.Time
	delay        time.Duration    // before the last restart
	restartTimer <-chan time.Time // non-nil while a restart is due
	killTimer    <-chan time.Time // non-nil while a polite end is awaited for an upgrade
	stopping     bool             // asked to end for good
	replacing    bool             // asked to end, to be started from the new executable
}

// startAgent forks the agent with a connection of its own.
func (s *supervisor) startAgent() error {
	s.reexecMu.RLock()
	defer s.reexecMu.RUnlock()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("create connection: %w", err)
	}
	defer unix.Close(pair[1])
	x, err := newSession(s, pair[0], nil)
	if err != nil {
		return err
	}
	null, err := os.Open(os.DevNull)
	if err != nil {
		return err
	}
	defer null.Close()
	files, held := s.passSockets([]uintptr{null.Fd(), 1, 2, uintptr(pair[1])})
	b := spawnAttr{
		path: s.config.Agent[0],
		argv: s.config.Agent,
		attr: &syscall.ProcAttr{
			Env: append(cleanEnv(s.config.Env), envSocket+"=3", envInheritedSockets+"="+held),
			// A group of its own: a terminal's Ctrl-C reaches it through us, once.
			Sys:   &syscall.SysProcAttr{Setpgid: true},
			Files: files,
		},
		onExit:      func(e Exit) { s.agentExits <- e },
		onStart:     func(pid, pidfd int) { s.agent.pid, s.agent.pidfd = pid, pidfd },
		oomScoreAdj: agentOOMScore,
	}
	if s.cgroups != nil && !s.cgroups.outsideUnit { // else its log would not be known for the unit's
		fd, err := s.cgroups.group(agentCgroup).prepareSpawn(Spec{}, &b)
		if err != nil {
			s.log.Warn("agent runs in the supervisor's cgroup", "err", err)
		}
		defer unix.Close(fd)
	}
	if err := s.reaper.spawn(b); err != nil {
		x.conn.Close()
		return fmt.Errorf("run %q: %w", s.config.Agent[0], err)
	}
	s.agent.session, s.agent.started = x, time.Now()
	x.start(nil)
	s.log.Info("agent started", "pid", s.agent.pid)
	return nil
}

// cleanEnv returns env, or our own environment for nil, without what is between us and our children.
func cleanEnv(env []string) []string {
	if env == nil {
		env = os.Environ()
	}
	return slices.DeleteFunc(slices.Clone(env), func(e string) bool {
		return strings.HasPrefix(e, envSocket+"=") || strings.HasPrefix(e, envReexecState+"=") || strings.HasPrefix(e, envInheritedSockets+"=")
	})
}

// onAgentExit decides what follows the agent's end: another agent, or our own end with its status.
func (s *supervisor) onAgentExit(e Exit) (status int, done bool) {
	a := &s.agent
	a.session.conn.Close()
	unix.Close(a.pidfd)
	s.mu.Lock()
	wasReady := s.agentWasReady
	if s.session == a.session {
		s.session = nil
	}
	s.mu.Unlock()
	a.pid, a.pidfd, a.session, a.killTimer = 0, -1, nil, nil
	status = e.Code
	if e.Signal != 0 {
		status = 128 + e.Signal
	}
	switch {
	case a.stopping, status == StopStatus && wasReady:
		return status, true
	case a.replacing:
		a.replacing = false
		a.restartTimer = time.After(0)
		return 0, false
	case !wasReady:
		s.log.Error("agent exited before it was ready; not restarting it", "status", status)
		return status, true
	}
	s.scheduleAgentRestart()
	s.log.Warn("agent crashed, restarting it", "status", status, "delay", a.delay)
	return 0, false
}

// scheduleAgentRestart makes a restart due: soon, or later if it crashes again and again.
func (s *supervisor) scheduleAgentRestart() {
	s.agent.delay = restartDelay(s.agent.delay, time.Since(s.agent.started))
	s.agent.restartTimer = time.After(s.agent.delay)
}

// restartDelay returns how long to wait after an agent that lived for so long, and that itself had
// been waited for.
func restartDelay(last, lived time.Duration) time.Duration {
	if lived >= stableUptime {
		return minRestartDelay
	}
	return min(max(2*last, minRestartDelay), maxRestartDelay)
}

// markAgentReady notes that agents can start here.
func (s *supervisor) markAgentReady() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.agentWasReady = true
}

// signalAgent signals the agent, if it is there.
func (s *supervisor) signalAgent(sig syscall.Signal) {
	if s.agent.pid == 0 {
		return
	}
	if err := unix.PidfdSendSignal(s.agent.pidfd, sig, nil, 0); err != nil && err != unix.ESRCH {
		s.log.Error("signal agent", "signal", strconv.Itoa(int(sig)), "err", err)
	}
}

// replaceAgent asks the agent to end politely, and starts another when it has.
func (s *supervisor) replaceAgent() {
	if s.agent.pid == 0 || s.agent.stopping {
		return
	}
	s.agent.replacing = true
	s.agent.killTimer = time.After(s.config.AgentGrace)
	s.signalAgent(syscall.SIGTERM)
}
