// This file forks and reaps the supervisor's child processes, and sets their OOM scores.

package supervise

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
)

// reaper forks and reaps all child processes of the supervisor.
type reaper struct {
	mu           sync.Mutex // held while forking and reaping, so that no child is reaped before it is registered
	onExit       map[int]func(Exit)
	forks        chan func() // run in order on a dedicated thread
	oomScore     int         // the supervisor's oom_score_adj
	oomScoreFile *os.File    // kept open, because a thread that starts a container sees the container's files
	selfPidfd    int
}

func newReaper() (*reaper, error) {
	self, err := unix.PidfdOpen(os.Getpid(), 0)
	if err != nil {
		return nil, fmt.Errorf("open own process: %w: Linux 5.3 or newer is required", err)
	}
	scoreFile, err := os.OpenFile("/proc/self/oom_score_adj", os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("open oom_score_adj: %w", err)
	}
	c := &reaper{onExit: map[int]func(Exit){}, forks: make(chan func()), selfPidfd: self, oomScoreFile: scoreFile}
	c.setOOMScore(supervisorOOMScore)
	var now [16]byte
	if n, _ := scoreFile.ReadAt(now[:], 0); n > 0 {
		c.oomScore, _ = strconv.Atoi(strings.TrimSpace(string(now[:n])))
	}
	go c.forkThread()
	return c, nil
}

// forkThread runs forks on a dedicated thread, because placing a child changes the thread's
// cgroups, in which no other goroutine may run. It ends with the process.
func (r *reaper) forkThread() {
	runtime.LockOSThread()
	unix.PthreadSigmask(unix.SIG_SETMASK, &unix.Sigset_t{}, nil) // children inherit the empty signal mask
	for f := range r.forks {
		f()
	}
}

// spawnAttr describes how to fork one process.
type spawnAttr struct {
	path string
	argv []string
	attr *syscall.ProcAttr
	// beforeFork and afterFork, if not nil, run on the forking thread. afterFork also runs if
	// beforeFork fails.
	beforeFork func() error
	afterFork  func()
	// setUpNamespaces, if not nil, runs first and changes the forking thread's namespaces. That
	// thread is never reused.
	setUpNamespaces func(*spawnAttr) error
	// awaitExec is set if path is only an init stub. It waits until the stub executes the real
	// command. After an error, the process exits.
	awaitExec   func() error
	entry       *containerEntry // see inContainer
	oomScoreAdj int
	cores       []int // CPU affinity, which descendants inherit; empty: any core
	// onExit is called once, from reap, before the process is reaped. It must not fork.
	onExit func(Exit)
	// onStart is always called before onExit.
	onStart func(pid, pidfd int)
}

// spawn forks and returns once the command is executing. onStart takes ownership of the pidfd,
// which is -1 if the kernel provides none.
func (r *reaper) spawn(b spawnAttr) error {
	pidfd := -1
	b.attr.Sys.PidFD = &pidfd
	var pid int
	var early *Exit // set if the stub exits before executing the command
	fork := func() error {
		if len(b.cores) > 0 { // inherited
			release, err := setThreadAffinity(b.cores)
			if err != nil {
				return err
			}
			defer release()
		}
		if b.afterFork != nil {
			defer b.afterFork()
		}
		if b.beforeFork != nil {
			if err := b.beforeFork(); err != nil {
				return err
			}
		}
		if b.awaitExec == nil {
			return r.fork(&b, func(pid int) {
				r.onExit[pid] = b.onExit
				b.onStart(pid, pidfd)
			})
		}
		return r.fork(&b, func(forked int) { // not reported to the caller yet
			pid = forked
			r.onExit[pid] = func(e Exit) { early = &e }
		})
	}
	if b.setUpNamespaces == nil {
		result := make(chan error)
		r.forks <- func() { result <- fork() }
		return <-result
	}
	// Use a separate thread, so that namespace setup does not delay other forks.
	var err error
	container.OnLockedThread(func() {
		unix.PthreadSigmask(unix.SIG_SETMASK, &unix.Sigset_t{}, nil)
		if err = b.setUpNamespaces(&b); err != nil {
			err = &namespaceError{err}
			return
		}
		err = fork()
	})
	if err != nil || b.awaitExec == nil {
		return err
	}
	// Not on that thread: a process forked into a container also changes its thread's root,
	// including /proc.
	err = b.awaitExec()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		if pidfd >= 0 {
			unix.Close(pidfd)
		}
		return err
	}
	b.onStart(pid, pidfd)
	if early != nil {
		b.onExit(*early)
	} else {
		r.onExit[pid] = b.onExit
	}
	return nil
}

// fork forks on the calling thread, and calls known before the child can be reaped.
func (r *reaper) fork(b *spawnAttr, known func(pid int)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	// Temporarily take the child's score, so that it inherits it and never has the supervisor's.
	if b.oomScoreAdj != r.oomScore {
		r.setOOMScore(b.oomScoreAdj)
		defer r.setOOMScore(r.oomScore)
	}
	pid, err := syscall.ForkExec(b.path, b.argv, b.attr)
	if err == nil {
		known(pid)
	}
	return err
}

// setThreadAffinity pins the calling thread to cores. release restores its previous affinity.
func setThreadAffinity(cores []int) (release func(), err error) {
	var before, now unix.CPUSet
	if err := unix.SchedGetaffinity(0, &before); err != nil {
		return nil, fmt.Errorf("set CPU affinity: %w", err)
	}
	for _, core := range cores {
		now.Set(core)
	}
	if err := unix.SchedSetaffinity(0, &now); err != nil {
		return nil, fmt.Errorf("set CPU affinity to cores %v: %w", cores, err)
	}
	return func() { unix.SchedSetaffinity(0, &before) }, nil
}

// namespaceError is a failure to set up a process's mounts or network before the fork.
type namespaceError struct{ error }

func (e *namespaceError) Unwrap() error { return e.error }

const supervisorOOMScore = -1000

// setOOMScore ignores errors: only a privileged process may go below its initial score.
func (r *reaper) setOOMScore(adj int) {
	r.oomScoreFile.WriteAt(strconv.AppendInt(nil, int64(adj), 10), 0)
}

// adopt makes reap report the exit of a child from before a re-exec.
func (r *reaper) adopt(pid int, ended func(Exit)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.onExit[pid] = ended
}

// reap reaps all exited children, including adopted orphans. Each exit is reported before the
// process is reaped, so that the status is journaled while the kernel still has it.
func (r *reaper) reap() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for {
		var in siginfo
		err := unix.Waitid(unix.P_ALL, 0, (*unix.Siginfo)(unsafe.Pointer(&in)), unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
		if err == unix.EINTR {
			continue
		}
		if err != nil || in.pid() == 0 {
			return
		}
		pid := in.pid()
		if f := r.onExit[pid]; f != nil {
			delete(r.onExit, pid)
			exit := in.exit()
			exit.At = time.Now().UTC()
			f(exit)
		}
		unix.Wait4(pid, nil, unix.WNOHANG, nil)
	}
}

// siginfo is the kernel's siginfo_t as waitid fills it.
type siginfo struct {
	signo, errno, code int32
	rest               [29]int32
	_                  [0]uintptr // aligned like the kernel's
}

// field returns an int of the union, which is pointer-aligned.
func (s *siginfo) field(i int) int {
	if unsafe.Sizeof(uintptr(0)) == 8 {
		i++
	}
	return int(s.rest[i])
}

func (s *siginfo) pid() int { return s.field(0) }

func (s *siginfo) exit() Exit {
	const exited = 1 // CLD_EXITED
	if s.code == exited {
		return Exit{Code: s.field(2)}
	}
	return Exit{Signal: s.field(2)}
}

func pidfdInfo(fd int, info *unix.PidfdInfo) error {
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.PIDFD_GET_INFO, uintptr(unsafe.Pointer(info)))
	if errno != 0 {
		return errno
	}
	return nil
}
