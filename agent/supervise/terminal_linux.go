package supervise

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// openTerminal makes a terminal where the process sees it, by the name that it has there: what is written to ours is typed there, and what is printed there is
// read from it. Closing ours ends a Read; libraries for this leave the file in a state in which it does not.
func openTerminal(pid int) (master, slave *os.File, err error) {
	master, err = openContainerTerminal(pid)
	if err != nil {
		master, err = os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("create terminal: %w", err)
	}
	err = withFD(master, func(fd int) error {
		if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
			return err
		}
		peer, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.TIOCGPTPEER, unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC)
		if errno != 0 {
			return errno
		}
		slave = os.NewFile(peer, "terminal")
		return nil
	})
	if err != nil {
		master.Close()
		return nil, nil, fmt.Errorf("create terminal: %w", err)
	}
	return master, slave, nil
}

// openContainerTerminal makes a terminal among those of a container, which has its own. What is there may be the container's doing: no link is followed.
func openContainerTerminal(pid int) (*os.File, error) {
	root, err := unix.Open(fmt.Sprintf("/proc/%d/root", pid), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(root)
	how := unix.OpenHow{Flags: unix.O_RDWR | unix.O_NOCTTY | unix.O_NONBLOCK | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(root, "dev/pts/ptmx", &how)
	if err != nil {
		return nil, err
	}
	if _, err := unix.IoctlGetInt(fd, unix.TIOCGPTN); err != nil {
		unix.Close(fd)
		return nil, err
	}
	return os.NewFile(uintptr(fd), "terminal"), nil
}

// collectTerminal moves what a task prints at its terminal, whose other end is now the mover's, to where its standard output goes.
func (s *supervisor) collectTerminal(t *task, terminal int) error {
	var st unix.Stat_t
	if err := unix.Fstat(terminal, &st); err != nil {
		unix.Close(terminal)
		return fmt.Errorf("read terminal: %w", err)
	}
	stream, err := s.pump.add(terminal, t.rec.Spec.Stdout)
	if err != nil {
		unix.Close(terminal)
		return err
	}
	s.mu.Lock()
	t.streams[0], t.rec.Terminal = stream, uint64(st.Dev)
	s.mu.Unlock()
	return nil
}

// openIdleStdin is an input that never ends and has nothing: a pipe that its reader could write to.
func openIdleStdin() (int, error) {
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC); err != nil {
		return -1, fmt.Errorf("create stdin: %w", err)
	}
	defer unix.Close(ends[0])
	defer unix.Close(ends[1])
	both, err := unix.Open(fmt.Sprintf("/proc/self/fd/%d", ends[0]), unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("create stdin: %w", err)
	}
	return both, nil
}

// resizeTerminal says how large the terminal is, and tells the program in it.
func resizeTerminal(master *os.File, size cluster.TerminalSize) {
	_ = withFD(master, func(fd int) error { // one that is gone needs no size
		return unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: clampUint16(size.Height), Col: clampUint16(size.Width)})
	})
}

func clampUint16(n int) uint16 { return uint16(min(max(n, 0), 1<<16-1)) }

func withFD(f *os.File, do func(fd int) error) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var result error
	if err := raw.Control(func(fd uintptr) { result = do(int(fd)) }); err != nil {
		return err
	}
	return result
}
