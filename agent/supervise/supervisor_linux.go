// This file implements the supervisor's main loop and signal handling.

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

	"github.com/cluster/cluster/agent/supervise/internal/cgroup"
	"github.com/cluster/cluster/agent/supervise/internal/logpump"
	"github.com/cluster/cluster/internal/files/bootid"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// The loop receives handledSignals. discardedSignals would needlessly kill the supervisor. They are
// caught instead of ignored, because tasks would inherit an ignored signal.
var (
	handledSignals   = []os.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT}
	discardedSignals = []os.Signal{syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGPIPE}
)

const (
	// releaseMemoryDelay is how long after a task starts or exits unused memory is released.
	releaseMemoryDelay = 5 * time.Second

	// maxProcs limits GOMAXPROCS, because each processor costs memory on a large host.
	maxProcs = 4
)

// supervisor is the state of Run. Only the goroutine of loop uses agent and the fields next to it.
type supervisor struct {
	config   Config
	log      *slog.Logger
	ctx      context.Context // canceled when Run returns
	cancel   context.CancelFunc
	group    sync.WaitGroup // the goroutines of goTracked
	lock     *os.File
	bootID   string
	pipeDir  string
	cgroups  *cgroup.Manager
	mode     Mode
	journal  journal
	reaper   *reaper
	pump     *logpump.Pump
	holder   fdHolder
	fence    *fence
	watchdog *watchdog
	listener *net.UnixListener // for agents; nil unless standalone

	noDeviceFilter sync.Once // logs that the host has none

	// reexecMu is held for reading while a process is forked or a task is forgotten, and for
	// writing during a re-exec.
	reexecMu sync.RWMutex

	agent           agentProcess
	agentExits      chan Exit
	upgradeChecks   chan error // results of validating a new binary
	checkingUpgrade bool
	sigchld         chan os.Signal
	signals         chan os.Signal
	tasksChanged    chan struct{} // holds one token after a task starts or exits
	hasNameFiles    chan struct{} // holds one token once a task has its own hosts and resolv.conf

	mu            sync.Mutex
	tasks         map[string]*task
	lastExec      uint64       // the number of the newest exec command; unique across restarts
	stopping      bool         // a shutdown is stopping the tasks
	session       *session     // receives exits; nil before an agent's hello
	agentWasReady bool         // an agent has called Ready, possibly before a re-exec
	sockets       []heldSocket // for the next agent
}

// Run runs the supervisor. It locks the data directory, recovers the tasks of a previous
// supervisor, starts the agent, and returns the agent's exit status once that has exited
// permanently. Run must own the process: it changes signal handling, memory settings and the OOM
// score, and reaps all children. It does not return if an upgrade replaces the process.
//
// SIGTERM, SIGINT and the end of ctx stop the agent and leave the tasks running, unless StopTasks
// or Standing is set; a second signal exits immediately. SIGQUIT does the same after writing all
// stacks to stderr. SIGHUP upgrades or, with StopTasks, acts like SIGTERM, because it then means
// that the terminal was closed. SIGUSR1, SIGUSR2 and SIGPIPE are discarded.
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
	defer s.stopWatchdog()
	return s.loop(ctx)
}

// newSupervisor creates a supervisor and recovers its tasks and, after a re-exec, its agent.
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
		tasks:         map[string]*task{},
		lastExec:      uint64(boottime().Microseconds()),
		agentExits:    make(chan Exit, 1),
		upgradeChecks: make(chan error, 1),
		sigchld:       make(chan os.Signal, 1),
		signals:       make(chan os.Signal, 8),
		tasksChanged:  make(chan struct{}, 1),
		hasNameFiles:  make(chan struct{}, 1),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	if s.bootID == "" {
		s.bootID = bootid.Current()
		if s.bootID == "" {
			return nil, fmt.Errorf("read boot ID: %s is missing or empty: mount /proc", bootid.Path)
		}
	}
	if err := s.lockDir(b); err != nil {
		return nil, err
	}
	if s.fence, err = openFence(filepath.Join(c.Dir, "fence.json"), s.bootID, s.log); err != nil {
		return nil, err
	}
	s.watchdog = newWatchdog(filepath.Join(c.Dir, "watchdog.json"), s.bootID, s.log)
	if err := s.setUpProcess(); err != nil {
		return nil, err
	}
	go s.pump.Run()
	if err := s.recoverTasks(b.tasks()); err != nil {
		return nil, errors.Join(err, s.close())
	}
	s.goTracked(s.fenceLoop)
	s.goTracked(s.watchdogLoop)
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

// lockDir creates the directory and locks it, unless the lock was kept across a re-exec.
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
	for deadline := time.Now().Add(lockTimeout); ; timeutil.Sleep(s.ctx, time.Millisecond) {
		s.lock, holder, err = lockFile(filepath.Join(s.config.Dir, "lock"))
		// The descriptor holder of a killed supervisor releases the lock a moment later.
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

// setUpProcess sets up descriptors, signals, cgroups, reaping and log collection.
func (s *supervisor) setUpProcess() error {
	if err := closeOnExec(); err != nil {
		return err
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("become child subreaper: %w", err)
	}
	// Signals that were ignored at startup, as under nohup, must not be ignored in tasks. Catching
	// them here restores their default action in children.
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
	s.cgroups, reason = cgroup.Open("cluster-"+hex.EncodeToString(sum[:6]), s.config.Standing)
	s.mode = Mode{Cgroup: s.cgroups != nil, Reason: reason}
	if s.cgroups != nil {
		s.mode.Controllers = s.cgroups.Controllers()
	}
	if os.Geteuid() == 0 {
		s.mode.Missing = cgroup.Missing(s.mode.Controllers)
	} else {
		s.mode.Missing = MissingControllers()
	}
	if reason != "" {
		s.log.Warn("tasks cannot be fully contained", "mode", s.mode.String(), "err", reason)
	}
	var err error
	if s.reaper, err = newReaper(); err != nil {
		return err
	}
	s.pump, err = logpump.New(s.log)
	return err
}

// closeOnExec keeps inherited descriptors other than stdin, stdout and stderr from leaking to
// children.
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

// loop runs until the agent has exited permanently.
func (s *supervisor) loop(ctx context.Context) (int, error) {
	s.reaper.reap() // children that exited during a re-exec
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
			ReleaseMemory()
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

// stopAgent asks the agent to exit. It reports true if the supervisor should exit now: there is no
// agent, or this is the second request.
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

// close stops all goroutines. Tasks and their records are left as they are.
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
	s.pump.Stop()
	s.group.Wait()
	close(s.reaper.forks)
	if s.cgroups != nil {
		s.cgroups.Close()
	}
	return s.lock.Close()
}

func (s *supervisor) notifyTasksChanged() {
	wakeup.Send(s.tasksChanged)
}

func (s *supervisor) goTracked(f func()) { s.group.Go(f) }
