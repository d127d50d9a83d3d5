// This file starts the agent process and restarts it after a crash.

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

	"github.com/cluster/cluster/agent/supervise/internal/cgroup"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// stableUptime is how long an agent must run for the restart backoff to reset.
	stableUptime = 10 * time.Second

	// agentOOMScore makes the OOM killer choose tasks before the agent, and the agent before the
	// supervisor.
	agentOOMScore = -500
)

// restartBackoff is the delay before the agent is restarted.
var restartBackoff = timeutil.Backoff{Min: 100 * time.Millisecond, Max: 5 * time.Second}

// agentProcess is the state of the agent process.
type agentProcess struct {
	pid          int // 0 if it is not running
	pidfd        int
	session      *session
	started      time.Time
	delay        time.Duration    // of the last restart
	restartTimer <-chan time.Time // non-nil while a restart is pending
	killTimer    <-chan time.Time // non-nil while waiting for it to exit for an upgrade
	stopping     bool             // told to exit permanently
	replacing    bool             // told to exit, to be restarted from the new binary
}

// startAgent forks the agent with a new connection to the supervisor.
func (s *supervisor) startAgent() error {
	s.reexecMu.RLock()
	defer s.reexecMu.RUnlock()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("create connection: %w", err)
	}
	defer unix.Close(pair[1])
	sess, err := openSession(s, pair[0], nil)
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
			// In its own process group, it gets a terminal's Ctrl-C only once, through the
			// supervisor.
			Sys:   &syscall.SysProcAttr{Setpgid: true},
			Files: files,
		},
		onExit:      func(e Exit) { s.agentExits <- e },
		onStart:     func(pid, pidfd int) { s.agent.pid, s.agent.pidfd = pid, pidfd },
		oomScoreAdj: agentOOMScore,
	}
	if s.cgroups != nil && !s.cgroups.IsOutsideUnit() { // otherwise journald would not attribute its log to the unit
		fd, err := b.inCgroup(s.cgroups.Group(cgroup.AgentName), cgroup.Limits{})
		if err != nil {
			s.log.Warn("agent runs in the supervisor's cgroup", "err", err)
		}
		defer unix.Close(fd)
	}
	if err := s.reaper.spawn(b); err != nil {
		sess.conn.Close()
		return fmt.Errorf("run %q: %w", s.config.Agent[0], err)
	}
	s.agent.session, s.agent.started = sess, time.Now()
	sess.start(nil)
	s.log.Info("agent started", "pid", s.agent.pid)
	return nil
}

// cleanEnv returns env, or this process's environment for nil, without the supervisor's internal
// variables.
func cleanEnv(env []string) []string {
	if env == nil {
		env = os.Environ()
	}
	return slices.DeleteFunc(slices.Clone(env), func(e string) bool {
		return strings.HasPrefix(e, envSocket+"=") || strings.HasPrefix(e, envReexecState+"=") || strings.HasPrefix(e, envInheritedSockets+"=")
	})
}

// onAgentExit schedules a restart of the agent, or reports that the supervisor must exit with the
// agent's status.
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

// scheduleAgentRestart schedules a restart, with backoff in a crash loop.
func (s *supervisor) scheduleAgentRestart() {
	s.agent.delay = restartDelay(s.agent.delay, time.Since(s.agent.started))
	s.agent.restartTimer = time.After(s.agent.delay)
}

// restartDelay returns the next restart delay, given the last one and how long the agent ran.
func restartDelay(last, lived time.Duration) time.Duration {
	if lived >= stableUptime {
		return restartBackoff.Min
	}
	return restartBackoff.Next(last)
}

// markAgentReady records that an agent has started successfully.
func (s *supervisor) markAgentReady() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.agentWasReady = true
}

// signalAgent signals the agent, if it is running.
func (s *supervisor) signalAgent(sig syscall.Signal) {
	if s.agent.pid == 0 {
		return
	}
	if err := unix.PidfdSendSignal(s.agent.pidfd, sig, nil, 0); err != nil && err != unix.ESRCH {
		s.log.Error("signal agent", "signal", strconv.Itoa(int(sig)), "err", err)
	}
}

// replaceAgent stops the agent gracefully. onAgentExit then starts a new one.
func (s *supervisor) replaceAgent() {
	if s.agent.pid == 0 || s.agent.stopping {
		return
	}
	s.agent.replacing = true
	s.agent.killTimer = time.After(s.config.AgentGrace)
	s.signalAgent(syscall.SIGTERM)
}
