package supervise

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// heeded are the signals that the loop receives, unheeded those that would end us for no good reason.
// They are caught all the same: what is ignored would be ignored in tasks, too.
var (
	handledSignals   = []os.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT}
	discardedSignals = []os.Signal{syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGPIPE}
)

const (
	// releaseMemoryDelay is how long after tasks began or ended the memory that took is given back.
	releaseMemoryDelay = 5 * time.Second

	// taskStopTimeout is how long tasks may take to end when a standing supervisor ends.
	taskStopTimeout = 30 * time.Second

	// maxProcs is how many processors are enough for us: each costs memory on a large machine.
	maxProcs = 4
)

// supervisor is what Run keeps. Its loop is one goroutine, which alone touches agent and the fields
// next to it.
type supervisor struct {
	config    Config
	log       *slog.Logger
	ctx       context.Context // ends with Run
	cancel    context.CancelFunc
	group     sync.WaitGroup // all goroutines of spawn
	lock      *os.File
	bootID    string
	pipeDir   string // directory
	cgroups   *cgroupManager
	mode      Mode
	journal   journal
	reaper    *reaper
	pump      *logPump
	syncSlots chan struct{}
	holder    fdHolder
	fence     *fence
	listener  *net.UnixListener // where agents come in, nil unless Standing

	// reexecMu is held for reading while something is forked or forgotten, and for writing over an exec.
	reexecMu sync.RWMutex

	agent           agentProcess
	agentExits      chan Exit  // the agent's
	upgradeChecks   chan error // result of looking at a new executable
	checkingUpgrade bool
	sigchld         chan os.Signal
	signals         chan os.Signal
	tasksChanged    chan struct{} // has room for one: tasks began or ended
	hasNameFiles    chan struct{} // has room for one: a task has files for names of its own

	mu            sync.Mutex
	tasks         map[string]*task
	execCount     uint64       // how many there were
	session       *session     // where exits are reported, nil before an agent's hello
	agentWasReady bool         // an agent was Ready in this process's life, exec included
	sockets       []heldSocket // for the next agent
}

// Run is the supervisor's life: it takes the lock of the data directory, finds again the tasks of a
// predecessor, starts the agent, and returns the agent's exit status once the agent has ended for
// good. It is meant to be the whole of a process: it changes the process's signal handling, memory
// settings and OOM score, and reaps all its children. It may not return at all, when an upgrade
// replaces the process.
//
// SIGTERM, SIGINT and the end of ctx ask the agent to end and leave the tasks running, unless
// StopTasks or Standing; a second signal ends at once. SIGQUIT does the same after writing all stacks to standard
// error. SIGHUP upgrades or, with StopTasks, is like SIGTERM: a terminal was closed. SIGUSR1, SIGUSR2
// and SIGPIPE do nothing.
func Run(ctx context.Context, c Config) (status int, err error) {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	debug.SetGCPercent(20)
	debug.SetMemoryLimit(64 << 20)
	runtime.GOMAXPROCS(min(runtime.GOMAXPROCS(0), maxProcs))
	s, err := newSupervisor(c)
	if err != nil {
		return 1, fmt.Errorf("start supervisor: %w", err)
	}
	defer s.close()
	return s.loop(ctx)
}

// newSupervisor makes a supervisor that has its tasks again and its agent, if this process had one before an
// exec.
func newSupervisor(c Config) (s *supervisor, err error) {
	b, err := loadReexecState()
	if err != nil {
		return nil, err
	}
	if c.Executable == "" {
		if c.Executable, err = os.Executable(); err != nil {
			return nil, err
		}
	}
	if c.AgentGrace <= 0 {
		c.AgentGrace = 30 * time.Second
	}
	if c.Dir, err = filepath.Abs(c.Dir); err != nil {
		return nil, err
	}
	s = &supervisor{
		config:        c,
		log:           c.Logger,
		bootID:        c.BootID,
		pipeDir:       filepath.Join(c.Dir, "pipes"),
		journal:       journal{dir: filepath.Join(c.Dir, "tasks")},
		syncSlots:     make(chan struct{}, 8),
		tasks:         map[string]*task{},
		agentExits:    make(chan Exit, 1),
		upgradeChecks: make(chan error, 1),
		sigchld:       make(chan os.Signal, 1),
		signals:       make(chan os.Signal, 8),
		tasksChanged:  make(chan struct{}, 1),
		hasNameFiles:  make(chan struct{}, 1),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	if s.bootID == "" {
		if s.bootID, err = bootID(); err != nil {
			return nil, err
		}
	}
	if err := s.lockDir(b); err != nil {
		return nil, err
	}
	if s.fence, err = openFence(filepath.Join(c.Dir, "fence.json"), s.bootID, s.log); err != nil {
		return nil, err
	}
	if err := s.setUpProcess(); err != nil {
		return nil, err
	}
	go s.pump.run()
	if err := s.recoverTasks(b.tasks()); err != nil {
		return nil, errors.Join(err, s.close())
	}
	s.goTracked(s.fenceLoop)
	s.goTracked(s.nameFilesLoop)
	if err := s.adoptAgent(b); err != nil {
		return nil, errors.Join(err, s.close())
	}
	if c.Standing {
		if err := s.listen(); err != nil {
			return nil, errors.Join(err, s.close())
		}
	}
	return s, nil
}

// lockDir makes the directory and takes its lock, unless an exec kept it.
func (s *supervisor) lockDir(b *reexecState) error {
	for _, dir := range []string{s.config.Dir, s.pipeDir, s.journal.dir} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
	}
	if b != nil {
		s.lock = os.NewFile(uintptr(b.Lock), "lock")
		return nil
	}
	var holder string
	var err error
	for deadline := time.Now().Add(lockTimeout); ; s.sleep(time.Millisecond) {
		s.lock, holder, err = lockFile(filepath.Join(s.config.Dir, "lock"))
		// The keeper of one that was killed lets go of its lock a moment later.
		if pid, _ := parseUint32(holder); !errors.Is(err, errLocked) || isAlive(int(pid)) || time.Now().After(deadline) {
			break
		}
	}
	if err == nil {
		writePID(s.lock)
		return nil
	}
	if errors.Is(err, errLocked) {
		return fmt.Errorf("another agent (PID %s) is using %s: stop it, or choose another data directory", holder, filepath.Dir(s.config.Dir))
	}
	return err
}

// setUpProcess sets up the process: what it is to the kernel and to its children.
func (s *supervisor) setUpProcess() error {
	if err := closeOnExec(); err != nil {
		return err
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("become child subreaper: %w", err)
	}
	// What was ignored when we were started (by nohup, say) must not be ignored in tasks, where
	// signals that are caught here have their default effect.
	discard := make(chan os.Signal, 1)
	for sig := syscall.Signal(1); sig < 32; sig++ {
		if signal.Ignored(sig) {
			signal.Notify(discard, sig)
		}
	}
	signal.Notify(s.sigchld, syscall.SIGCHLD)
	signal.Notify(s.signals, handledSignals...)
	signal.Notify(discard, discardedSignals...)

	sum := sha256.Sum256([]byte(s.config.Dir))
	var reason string
	s.cgroups, reason = openCgroups("/proc", "cluster-"+hex.EncodeToString(sum[:6]), s.config.Standing, 0)
	s.mode = Mode{Cgroup: s.cgroups != nil, Reason: reason}
	if s.cgroups != nil {
		s.mode.Controllers = s.cgroups.controllers()
	}
	if reason != "" {
		s.log.Warn("tasks cannot be fully contained", "mode", s.mode.String(), "err", reason)
	}
	var err error
	if s.reaper, err = newReaper(); err != nil {
		return err
	}
	s.pump, err = newLogPump(s.log)
	return err
}

// closeOnExec keeps from our children what we were started with beyond the three standard
// descriptors.
func closeOnExec() error {
	if unix.CloseRange(3, 1<<31-1, unix.CLOSE_RANGE_CLOEXEC) == nil { // Linux 5.11
		return nil
	}
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return fmt.Errorf("find open descriptors: %w", err)
	}
	for _, e := range entries {
		if fd, ok := parseUint32(e.Name()); ok && fd > 2 {
			unix.CloseOnExec(int(fd))
		}
	}
	return nil
}

// loop lives until the agent has ended for good.
func (s *supervisor) loop(ctx context.Context) (int, error) {
	s.reaper.reap() // what ended during an exec
	if s.agent.pid == 0 && !s.config.Standing {
		if err := s.startAgent(); err != nil {
			return 1, fmt.Errorf("start agent: %w", err)
		}
	}
	ctxDone, releaseTimer := ctx.Done(), time.After(0)
	for {
		select {
		case <-s.tasksChanged:
			if releaseTimer == nil {
				releaseTimer = time.After(releaseMemoryDelay)
			}
		case <-releaseTimer:
			releaseTimer = nil
			Settle()
		case <-s.sigchld:
			s.reaper.reap()
		case sig := <-s.signals:
			switch {
			case sig == syscall.SIGHUP && s.config.StopTasks:
				sig = syscall.SIGTERM
			case sig == syscall.SIGHUP:
				s.checkUpgrade()
				continue
			case sig == syscall.SIGQUIT:
				stacks := make([]byte, 1<<20)
				os.Stderr.Write(stacks[:runtime.Stack(stacks, true)])
			}
			if done := s.stopAgent(sig.(syscall.Signal)); done {
				return s.shutDown(0)
			}
		case <-ctxDone:
			ctxDone = nil
			if done := s.stopAgent(syscall.SIGTERM); done {
				return s.shutDown(0)
			}
		case e := <-s.agentExits:
			if status, done := s.onAgentExit(e); done {
				return s.shutDown(status)
			}
		case <-s.agent.restartTimer:
			s.agent.restartTimer = nil
			if err := s.startAgent(); err != nil {
				s.log.Error("cannot start agent, retrying", "err", err)
				s.scheduleAgentRestart()
			}
		case err := <-s.upgradeChecks:
			s.upgrade(err)
		case <-s.agent.killTimer:
			s.log.Warn("agent did not exit for the upgrade, killing it", "grace", s.config.AgentGrace)
			s.agent.killTimer = nil
			s.signalAgent(syscall.SIGKILL)
		}
	}
}

// stopAgent asks the agent to end, or ends at once when it was asked before or is not there.
func (s *supervisor) stopAgent(sig syscall.Signal) (done bool) {
	if s.agent.pid == 0 {
		return true
	}
	if s.agent.stopping {
		s.log.Warn("received a second stop signal, killing the agent")
		s.signalAgent(syscall.SIGKILL)
		return true
	}
	s.agent.stopping = true
	s.signalAgent(sig)
	return false
}

// shutDown is the last act of the loop.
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

// terminateTasks has all tasks end by themselves, and waits until they have, for another signal or for as long as that may take.
func (s *supervisor) terminateTasks() {
	s.mu.Lock()
	var all []*task
	for id, t := range s.tasks {
		if !t.rec.Final {
			all = append(all, t)
			s.goTracked(func() { s.signal(id, int(syscall.SIGTERM)) }) // one that has ended needs none
		}
	}
	s.mu.Unlock()
	if len(all) > 0 {
		s.log.Info("stopping all tasks", "grace", taskStopTimeout)
	}
	timeout := time.After(taskStopTimeout)
	for _, t := range all {
		for waiting := true; waiting; {
			select {
			case <-t.done:
				waiting = false
			case <-s.sigchld:
				s.reaper.reap()
			case <-s.signals:
				return
			case <-timeout:
				s.log.Warn("tasks did not stop in time, killing them")
				return
			}
		}
	}
}

// killTasks kills all tasks and waits until they are gone, or for another signal.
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

// hasUnfinishedTasks reports whether a task lives, or something of it.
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

// close ends all goroutines. Tasks and their records stay as they are.
func (s *supervisor) close() error {
	signal.Stop(s.sigchld)
	signal.Stop(s.signals)
	s.cancel()
	if s.listener != nil {
		os.Remove(filepath.Join(s.config.Dir, socketName))
		s.listener.Close()
	}
	if s.agent.session != nil {
		s.agent.session.conn.Close()
	}
	s.pump.stop()
	s.group.Wait()
	close(s.reaper.forks)
	if s.cgroups != nil {
		s.cgroups.close()
	}
	return s.lock.Close()
}

// notifyTasksChanged says that tasks began or ended.
func (s *supervisor) notifyTasksChanged() {
	select {
	case s.tasksChanged <- struct{}{}:
	default:
	}
}

func (s *supervisor) goTracked(f func()) { s.group.Go(f) }

// sleep waits, or less if the supervisor ends.
func (s *supervisor) sleep(d time.Duration) {
	select {
	case <-s.ctx.Done():
	case <-time.After(d):
	}
}
