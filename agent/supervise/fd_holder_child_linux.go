// This file contains the code of the descriptor holder process.

package supervise

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// holderParams is all the state of the descriptor holder. It is mapped outside Go's memory, which
// the holder unmaps.
type holderParams struct {
	supervisorPoll unix.PollFd
	timeout        unix.Timespec
	pipeDev        deviceID // device of anonymous pipes
	pidfdDev       deviceID // device of pidfds
	maxFD          uintptr  // upper bound of descriptor numbers
	pageSize       uintptr
	name           [16]byte
	emptyPath      [8]byte
	sigmask        [1]uint64
	sigaction      [64]byte // all zero: the default action
	statBuf        unix.Statx_t
	numRegions     int
	regions        [128]struct{ low, high uintptr } // memory to unmap
}

type deviceID struct{ major, minor uint32 }

// This is the device number of /dev/ptmx, which terminal masters have.
const ptmxMajor, ptmxMinor = 5, 2

// startHolder forks a holder of this process's descriptors. ended is like spawnAttr.onExit.
func (r *reaper) startHolder(ended func(Exit)) (pid int, start uint64, err error) {
	memory, err := unix.Mmap(-1, 0, int(unsafe.Sizeof(holderParams{})), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_ANONYMOUS)
	if err != nil {
		return 0, 0, fmt.Errorf("fork keeper: %w", err)
	}
	defer unix.Munmap(memory)
	o := (*holderParams)(unsafe.Pointer(&memory[0]))
	err = o.init(r.selfPidfd)
	done := make(chan struct{})
	r.forks <- func() {
		defer close(done)
		if err != nil {
			return
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		var maps string
		if maps, err = readMaps(); err != nil {
			return
		}
		o.findUnneededMemory(maps)
		var all, old unix.Sigset_t // in the child, a signal would enter Go's handlers
		for i := range all.Val {
			all.Val[i]--
		}
		if err = unix.PthreadSigmask(unix.SIG_SETMASK, &all, &old); err != nil {
			return
		}
		child, errno := forkHolder(o, argvMemory(maps))
		unix.PthreadSigmask(unix.SIG_SETMASK, &old, nil)
		if errno != 0 {
			err = errno
			return
		}
		pid = int(child)
		st, _ := readStat(pid)
		start = st.start
		r.onExit[pid] = ended
	}
	<-done
	if err != nil {
		return 0, 0, fmt.Errorf("fork keeper: %w", err)
	}
	return pid, start, nil
}

func readMaps() (string, error) {
	b, err := os.ReadFile("/proc/self/maps")
	return string(b), err
}

// init sets all fields except the memory regions. self is the supervisor's pidfd.
func (p *holderParams) init(self int) error {
	p.supervisorPoll = unix.PollFd{Fd: int32(self), Events: unix.POLLIN}
	p.timeout = unix.NsecToTimespec(holderTimeout.Nanoseconds())
	p.pageSize = uintptr(os.Getpagesize())
	copy(p.name[:], "cluster-keep")
	p.sigmask[0] = ^uint64(1 << (unix.SIGTERM - 1))
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return err
	}
	p.maxFD = uintptr(min(limit.Cur, 1<<20))
	var pipe [2]int
	if err := unix.Pipe2(pipe[:], unix.O_CLOEXEC); err != nil {
		return err
	}
	defer unix.Close(pipe[0])
	defer unix.Close(pipe[1])
	var err error
	if p.pipeDev, err = deviceOf(pipe[0]); err != nil {
		return err
	}
	if pidfdInode(self) != 0 { // older pidfds keep no exit status
		p.pidfdDev, err = deviceOf(self)
	}
	return err
}

func deviceOf(fd int) (deviceID, error) {
	var st unix.Statx_t
	err := unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_BASIC_STATS, &st)
	return deviceID{st.Dev_major, st.Dev_minor}, err
}

// findUnneededMemory lists the regions for the holder to unmap: all private writable mappings
// except the initial stack, which has the arguments and environment. If a C library is loaded it
// lists none, because the kernel may write to that library's memory at any time (rseq).
func (p *holderParams) findUnneededMemory(maps string) {
	p.numRegions = 0
	program := ""
	for line := range strings.Lines(maps) {
		f := strings.Fields(line)
		if len(f) < 5 {
			continue
		}
		if strings.Contains(f[1], "x") && len(f) > 5 && strings.HasPrefix(f[5], "/") {
			if program != "" && program != f[5] {
				p.numRegions = 0
				return
			}
			program = f[5]
		}
		if f[1] != "rw-p" || slices.Contains(f[5:], "[stack]") || p.numRegions == len(p.regions) {
			continue
		}
		p.regions[p.numRegions].low, p.regions[p.numRegions].high = parseAddressRange(f[0])
		p.numRegions++
	}
}

// parseAddressRange parses "7f00-7f80".
func parseAddressRange(text string) (low, high uintptr) {
	first, second, _ := strings.Cut(text, "-")
	l, _ := strconv.ParseUint(first, 16, 64)
	h, _ := strconv.ParseUint(second, 16, 64)
	return uintptr(l), uintptr(h)
}

// argvMemory returns the memory of the arguments after argv[0], or nil if they are not where the
// kernel put them.
func argvMemory(maps string) []byte {
	var low, high uintptr
	for line := range strings.Lines(maps) {
		if f := strings.Fields(line); len(f) > 5 && f[5] == "[stack]" {
			low, high = parseAddressRange(f[0])
		}
	}
	if len(os.Args) < 2 || os.Args[1] == "" {
		return nil
	}
	begin := unsafe.StringData(os.Args[1])
	size := uintptr(0)
	for _, arg := range os.Args[1:] {
		if arg != "" && uintptr(unsafe.Pointer(unsafe.StringData(arg))) != uintptr(unsafe.Pointer(begin))+size {
			return nil
		}
		size += uintptr(len(arg)) + 1
	}
	if at := uintptr(unsafe.Pointer(begin)); at < low || at+size > high {
		return nil
	}
	return unsafe.Slice(begin, size)
}

// forkHolder returns only in the parent. The child must do without the Go runtime: no stack growth,
// no allocation, no signals and finally no heap.
//
//go:norace
//go:nosplit
//go:noinline
func forkHolder(o *holderParams, title []byte) (pid uintptr, errno syscall.Errno) {
	pid, _, errno = syscall.RawSyscall6(unix.SYS_CLONE, uintptr(unix.SIGCHLD|unix.CLONE_FILES), 0, 0, 0, 0, 0)
	if errno != 0 || pid != 0 {
		return pid, errno
	}
	syscall.RawSyscall(unix.SYS_SETSID, 0, 0, 0)
	syscall.RawSyscall(unix.SYS_PRCTL, unix.PR_SET_NAME, uintptr(unsafe.Pointer(&o.name)), 0)
	for i := range title {
		title[i] = 0
	}
	for i := 0; i < 4 && i < len(title)-1; i++ {
		title[i] = o.name[8+i]
	}
	syscall.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(unix.SIGTERM), uintptr(unsafe.Pointer(&o.sigaction)), 0, 8, 0, 0)
	syscall.RawSyscall6(unix.SYS_RT_SIGPROCMASK, uintptr(unix.SIG_SETMASK), uintptr(unsafe.Pointer(&o.sigmask)), 0, 8, 0, 0)
	unmapExceptStack(o)
	// Wait for the supervisor to exit, and then for the next one or the timeout.
	for {
		n, _, _ := syscall.RawSyscall6(unix.SYS_PPOLL, uintptr(unsafe.Pointer(&o.supervisorPoll)), 1, 0, 0, 8, 0)
		if n == 1 {
			break
		}
	}
	closeUnneededFDs(o)
	syscall.RawSyscall6(unix.SYS_PPOLL, 0, 0, uintptr(unsafe.Pointer(&o.timeout)), 0, 8, 0)
	for {
		syscall.RawSyscall(unix.SYS_EXIT_GROUP, 0, 0, 0)
	}
}

// unmapExceptStack unmaps the listed regions, except the pages of the current stack.
//
//go:norace
//go:nosplit
//go:noinline
func unmapExceptStack(o *holderParams) {
	here := uintptr(unsafe.Pointer(&o)) &^ (o.pageSize - 1)
	low, high := here-o.pageSize, here+2*o.pageSize
	for i := 0; i < o.numRegions && i < len(o.regions); i++ {
		from, to := o.regions[i].low, o.regions[i].high
		if here < from || here >= to {
			syscall.RawSyscall(unix.SYS_MUNMAP, from, to-from, 0)
			continue
		}
		if low > from {
			syscall.RawSyscall(unix.SYS_MUNMAP, from, low-from, 0)
		}
		if high < to {
			syscall.RawSyscall(unix.SYS_MUNMAP, high, to-high, 0)
		}
	}
}

// closeUnneededFDs closes all descriptors except the tasks' pipes, terminals and pidfds.
//
//go:norace
//go:nosplit
//go:noinline
func closeUnneededFDs(o *holderParams) {
	for fd := uintptr(0); fd < o.maxFD; fd++ {
		_, _, errno := syscall.RawSyscall6(unix.SYS_STATX, fd, uintptr(unsafe.Pointer(&o.emptyPath)), unix.AT_EMPTY_PATH,
			unix.STATX_BASIC_STATS, uintptr(unsafe.Pointer(&o.statBuf)), 0)
		if errno == syscall.EBADF {
			continue
		}
		at := deviceID{o.statBuf.Dev_major, o.statBuf.Dev_minor}
		named := o.statBuf.Mode&unix.S_IFMT == unix.S_IFIFO && at != o.pipeDev
		terminal := o.statBuf.Mode&unix.S_IFMT == unix.S_IFCHR && o.statBuf.Rdev_major == ptmxMajor && o.statBuf.Rdev_minor == ptmxMinor
		if errno != 0 || fd < 3 || !named && !terminal && at != o.pidfdDev {
			syscall.RawSyscall(unix.SYS_CLOSE, fd, 0, 0)
		}
	}
}
