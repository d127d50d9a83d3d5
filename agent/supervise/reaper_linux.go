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

// reaper is the one place where processes are forked and reaped.
type reaper struct {
	mu           sync.Mutex // held while forking and while reaping, so that nothing ends before it is known
	onExit       map[int]func(Exit)
	forks        chan func() // run one after another on a thread that serves nothing else
	oomScore     int         // our own oom_score_adj
	oomScoreFile *os.File    // where it is set; open, as the thread that starts a container finds the container's files in place of ours
	selfPidfd    int         // pidfd of this process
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

// forkThread is where all forks happen: placement writes change the thread's own cgroups, which no
// other goroutine must ever run in. It ends with the process.
func (r *reaper) forkThread() {
	runtime.LockOSThread()
	unix.PthreadSigmask(unix.SIG_SETMASK, &unix.Sigset_t{}, nil) // nothing blocked, in our children too
	for f := range r.forks {
		f()
	}
}

// spawnAttr says how to fork one process.
type spawnAttr struct {
	path string
	argv []string
	attr *syscall.ProcAttr
	// beforeFork and leave run on the forking thread just before and after the fork, leave also after an error of enter; nil
	// is nothing.
	beforeFork func() error
	afterFork  func()
	// setUpNamespaces changes what the forking thread sees of the machine, before the rest. The thread is none that is used again; nil is nothing.
	setUpNamespaces func(*spawnAttr) error
	// awaitExec waits for what was forked to execute the program, when path is only a step on the way there; nil: it is not. After an error that process ends.
	awaitExec   func() error
	entry       *containerEntry // see enclose
	oomScoreAdj int             // the process's oom_score_adj
	cores       []int           // that the process, with all that it starts, is bound to; none: to no special ones
	// onExit is called once, from reap and before the process is reaped, with how it ended. It must
	// not fork.
	onExit func(Exit)
	// onStart is called before ended can be.
	onStart func(pid, pidfd int)
}

// spawn forks and returns after the new program is executing. The process's pidfd, or -1 where the
// kernel has none, belongs to born.
func (r *reaper) spawn(b spawnAttr) error {
	pidfd := -1
	b.attr.Sys.PidFD = &pidfd
	var pid int
	var early *Exit // of one that ends before it has begun the program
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
		return r.fork(&b, func(forked int) { // it is nobody's yet
			pid = forked
			r.onExit[pid] = func(e Exit) { early = &e }
		})
	}
	if b.setUpNamespaces == nil {
		result := make(chan error)
		r.forks <- func() { result <- fork() }
		return <-result
	}
	// What a thread makes ready for itself keeps nobody else waiting.
	var err error
	container.Apart(func() {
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
	// Not on that thread: what is forked into a container takes its thread's root along, and with it /proc.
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

// fork forks on this thread. known is called before the end of the new process can be.
func (r *reaper) fork(b *spawnAttr, known func(pid int)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	// The child inherits the score, so that there is no moment in which it has ours. For
	// this short time we have its.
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

// setThreadAffinity binds the calling thread to cores. release gives it back those that it had.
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

// namespaceError is why a process was not forked that was to see other mounts, or another network.
type namespaceError struct{ error }

func (e *namespaceError) Unwrap() error { return e.error }

const supervisorOOMScore = -1000

// setOOMScore does what is permitted: only the privileged may go below where they began.
func (r *reaper) setOOMScore(adj int) {
	r.oomScoreFile.WriteAt(strconv.AppendInt(nil, int64(adj), 10), 0)
}

// adopt makes reap report the end of a child from before an exec.
func (r *reaper) adopt(pid int, ended func(Exit)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.onExit[pid] = ended
}

// reap collects all that has ended: our children, and orphans of theirs. Each is reported before it
// is reaped, so that its exit status is on record while the kernel still has it too.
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

// field returns an int of the union, which begins where a pointer could stand.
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
