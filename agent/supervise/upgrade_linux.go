// This file upgrades the supervisor in place, by re-exec.

package supervise

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// envReexecState names the descriptor that holds the reexecState.
const envReexecState = "CLUSTER_SUPERVISOR_STATE"

// checkTimeout limits each test run of a new binary. It only has to catch one that hangs: on a slow,
// busy host, a working binary can take over 10 s to start.
const checkTimeout = 30 * time.Second

// reexecState is the state that the supervisor passes to its new binary across an upgrade by exec.
// It refers to processes and descriptors by number. The two sides may be different versions, so its
// encoded field names must not change.
type reexecState struct {
	Version       int
	Lock          int
	AgentWasReady bool `json:"Proven"`
	Agent         struct {
		PID     int // 0 if there is no agent
		PIDFD   int
		Socket  int
		Rest    []byte   // a partially read request
		Pending [][]byte // requests without a reply
		Started time.Time
	}
	Tasks []reexecTask
	Held  []InheritedSocket // the agent's own descriptors; an older version ignores them
}

const reexecStateVersion = 1

func (s *reexecState) tasks() map[string]reexecTask {
	all := map[string]reexecTask{}
	if s != nil {
		for _, h := range s.Tasks {
			all[h.Record.Spec.ID] = h
		}
	}
	return all
}

// descriptors returns all descriptors that must survive the exec.
func (s *reexecState) descriptors() []int {
	all := []int{s.Lock}
	if s.Agent.PID != 0 {
		all = append(all, s.Agent.PIDFD, s.Agent.Socket)
	}
	for _, h := range s.Tasks {
		for _, fd := range []int{h.PIDFD, h.Pipes[0], h.Pipes[1]} {
			if fd >= 0 {
				all = append(all, fd)
			}
		}
	}
	return all
}

// checkUpgrade runs validateUpgrade in the background and sends the result to upgradeChecks.
func (s *supervisor) checkUpgrade() {
	if s.checkingUpgrade {
		return
	}
	s.checkingUpgrade = true
	s.goTracked(func() {
		err := s.validateUpgrade()
		select {
		case s.upgradeChecks <- err:
		case <-s.ctx.Done():
		}
	})
}

// statusCheckUnsupported is the exit status of a binary that does not know the arguments in
// Config.Check.
const statusCheckUnsupported = 1

func (s *supervisor) validateUpgrade() error {
	version := s.config.Version
	if version == nil {
		version = []string{"version"}
	}
	e, _, err := s.runCheck(s.config.Executable, version)
	if err == nil && (e.Code != 0 || e.Signal != 0) {
		err = fmt.Errorf("run %q: exited with status %d, signal %d", s.config.Executable, e.Code, e.Signal)
	}
	if err != nil || s.config.Check == nil {
		return err
	}
	e, output, err := s.runCheck(s.config.Executable, s.config.Check)
	if err == nil && e.Code == statusCheckUnsupported && s.config.Standing {
		return fmt.Errorf("run %q: that version has no separate service for tasks: install its systemd units too, and reboot the host", s.config.Executable)
	}
	if err == nil && e.Code == statusCheckUnsupported { // an older version, which would report errors only after the upgrade
		e, output, err = s.runCheck("/proc/self/exe", s.config.Check)
	}
	if err == nil && (e.Code != 0 || e.Signal != 0) {
		err = errors.New(cmp.Or(output, fmt.Sprintf("the configuration check exited with status %d, signal %d", e.Code, e.Signal)))
	}
	return err
}

// runCheck runs a binary with a timeout, and returns its exit and the end of its stderr.
func (s *supervisor) runCheck(path string, args []string) (e Exit, output string, err error) {
	s.reexecMu.RLock()
	defer s.reexecMu.RUnlock()
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return e, "", err
	}
	defer null.Close()
	fd, err := unix.MemfdCreate("words", unix.MFD_CLOEXEC)
	if err != nil {
		return e, "", err
	}
	stderr := os.NewFile(uintptr(fd), "words")
	defer stderr.Close()
	ended, pidfd := make(chan Exit, 1), -1
	err = s.reaper.spawn(spawnAttr{
		path: path,
		argv: append([]string{s.config.Executable}, args...),
		attr: &syscall.ProcAttr{
			Env:   cleanEnv(nil),
			Files: []uintptr{null.Fd(), null.Fd(), stderr.Fd()},
			Sys:   &syscall.SysProcAttr{Setpgid: true},
		},
		onExit:  func(e Exit) { ended <- e },
		onStart: func(_, fd int) { pidfd = fd },
	})
	if err != nil {
		return e, "", fmt.Errorf("run %q: %w", s.config.Executable, err)
	}
	defer unix.Close(pidfd)
	select {
	case e = <-ended:
		return e, readTail(stderr), nil
	case <-time.After(checkTimeout):
		unix.PidfdSendSignal(pidfd, unix.SIGKILL, nil, 0)
		return e, "", fmt.Errorf("run %q: did not exit within %v", s.config.Executable, checkTimeout)
	case <-s.ctx.Done():
		return e, "", s.ctx.Err()
	}
}

// readTail returns the end of the file as a single line.
func readTail(f *os.File) string {
	const limit = 4096
	info, err := f.Stat()
	if err != nil {
		return ""
	}
	text := make([]byte, limit)
	n, _ := f.ReadAt(text, max(0, info.Size()-limit))
	output := strings.TrimPrefix(strings.TrimSpace(string(text[:n])), "Error: ")
	return strings.ReplaceAll(output, "\n", "; ")
}

// upgrade re-executes the supervisor, unless the check failed. It returns only if there is no
// upgrade.
func (s *supervisor) upgrade(check error) {
	s.checkingUpgrade = false
	if check != nil {
		s.log.Error("reload rejected; keeping the current configuration", "err", check)
		return
	}
	if s.agent.stopping {
		return
	}
	s.log.Info("upgrading", "executable", s.config.Executable)
	sess := s.agent.session
	if sess != nil {
		sess.suspend()
	}
	s.reexecMu.Lock()
	resume := s.pump.Pause()
	if sess != nil {
		sess.writeMu.Lock()
	}
	s.watchdog.writes.Flush()
	err := s.fence.save()
	if err == nil {
		err = s.reexec(s.collectReexecState())
	}
	if sess != nil {
		sess.writeMu.Unlock()
		sess.resume()
	}
	resume()
	s.reexecMu.Unlock()
	s.log.Error("upgrade failed; keeping the current version", "err", err)
}

// collectReexecState collects the state to pass on. The caller has suspended forks, Forget, the log
// pump and replies.
func (s *supervisor) collectReexecState() *reexecState {
	b := &reexecState{Version: reexecStateVersion, Lock: int(s.lock.Fd())}
	s.mu.Lock()
	defer s.mu.Unlock()
	b.AgentWasReady = s.agentWasReady
	for _, one := range s.sockets {
		b.Held = append(b.Held, one.InheritedSocket)
	}
	if a := &s.agent; a.pid != 0 {
		b.Agent.PID, b.Agent.PIDFD, b.Agent.Started = a.pid, a.pidfd, a.started
		b.Agent.Socket = -1
		if raw, err := a.session.conn.SyscallConn(); err == nil {
			raw.Control(func(fd uintptr) { b.Agent.Socket = int(fd) })
		}
		b.Agent.Rest = a.session.in.rest
		for _, body := range a.session.pending {
			b.Agent.Pending = append(b.Agent.Pending, body)
		}
	}
	for _, t := range s.tasks {
		h := reexecTask{Record: t.rec, Child: t.isChild, PIDFD: t.pidfd, Pipes: [2]int{-1, -1}}
		for i, st := range t.streams {
			h.Pipes[i] = s.pump.FD(st)
		}
		b.Tasks = append(b.Tasks, h)
	}
	return b
}

// reexec writes the state to a memfd and executes the new binary.
func (s *supervisor) reexec(b *reexecState) error {
	body, err := json.Marshal(b)
	if err != nil {
		return fmt.Errorf("encode state: %w", err)
	}
	fd, err := unix.MemfdCreate("supervisor", 0)
	if err != nil {
		return fmt.Errorf("save state: %w", err)
	}
	memory := os.NewFile(uintptr(fd), "supervisor")
	defer memory.Close()
	if _, err := memory.Write(body); err != nil {
		return fmt.Errorf("save state: %w", err)
	}
	for _, fd := range b.descriptors() {
		if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0); err != nil {
			return fmt.Errorf("keep descriptor %d: %w", fd, err)
		}
		defer unix.CloseOnExec(fd)
	}
	// Block signals until the new binary handles them, because by default they would kill it. Its
	// threads inherit the mask, and its fork thread clears it for children.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var handled, old unix.Sigset_t
	for _, sig := range slices.Concat(handledSignals, discardedSignals) {
		n := uint(sig.(syscall.Signal)) - 1
		bits := uint(unsafe.Sizeof(handled.Val[0])) * 8
		handled.Val[n/bits] |= 1 << (n % bits)
	}
	if err := unix.PthreadSigmask(unix.SIG_BLOCK, &handled, &old); err != nil {
		return fmt.Errorf("block signals: %w", err)
	}
	defer unix.PthreadSigmask(unix.SIG_SETMASK, &old, nil)
	env := append(cleanEnv(os.Environ()), envReexecState+"="+strconv.Itoa(fd))
	return syscall.Exec(s.config.Executable, os.Args, env)
}

// loadReexecState returns the state from before a re-exec, or nil after a normal start.
func loadReexecState() (*reexecState, error) {
	value := os.Getenv(envReexecState)
	if value == "" {
		return nil, nil
	}
	os.Unsetenv(envReexecState)
	fd, ok := parseUint32(value)
	if !ok || fd < 3 {
		return nil, fmt.Errorf("take over state: %s=%q is not a file descriptor", envReexecState, value)
	}
	f := os.NewFile(uintptr(fd), "supervisor")
	defer f.Close()
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, fmt.Errorf("take over state: %w", err)
	}
	b := new(reexecState)
	if err := json.NewDecoder(f).Decode(b); err != nil {
		return nil, fmt.Errorf("take over state: %w", err)
	}
	if b.Version != reexecStateVersion {
		return nil, errors.New("take over state: unsupported state version")
	}
	for _, fd := range b.descriptors() {
		unix.CloseOnExec(fd)
	}
	return b, nil
}

// adoptAgent takes over the agent from before a re-exec, and then replaces it.
func (s *supervisor) adoptAgent(b *reexecState) error {
	if b == nil {
		return nil
	}
	s.agentWasReady = b.AgentWasReady
	if b.Agent.PID == 0 {
		return nil
	}
	sess, err := openSession(s, b.Agent.Socket, b.Agent.Rest)
	if err != nil {
		return err
	}
	s.agent.pid, s.agent.pidfd = b.Agent.PID, b.Agent.PIDFD
	s.agent.session, s.agent.started = sess, b.Agent.Started
	s.reaper.adopt(b.Agent.PID, func(e Exit) { s.agentExits <- e })
	sess.start(b.Agent.Pending)
	s.attach(sess) // exits that were in flight may have been lost
	if err := s.holdSockets(holdRequest{b.Agent.PID, b.Held}); err != nil {
		s.log.Debug("the next agent will reopen its sockets", "err", err)
	}
	s.replaceAgent()
	return nil
}
