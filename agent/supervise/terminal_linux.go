// This file creates pseudo-terminals for containers and exec commands.

package supervise

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/rawfd"
	"github.com/cluster/cluster/agent/supervise/internal/logpump"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/container"
)

// openTerminal creates a pseudo-terminal in the devpts of process pid, so that its name is valid
// there, or else on the host. Closing master interrupts a Read, which the pty libraries do not
// allow.
func openTerminal(pid int) (master, slave *os.File, err error) {
	master, err = openContainerTerminal(pid)
	if err != nil {
		master, err = os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("create terminal: %w", err)
	}
	err = rawfd.Do(master, func(fd int) error {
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

// openContainerTerminal opens a terminal master in a container's devpts.
func openContainerTerminal(pid int) (*os.File, error) {
	root, err := unix.Open(fmt.Sprintf("/proc/%d/root", pid), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(root)
	fd, err := container.OpenPTYMaster(root)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "terminal"), nil
}

// collectTerminal hands a task's terminal master to the log pump, which writes the output to the
// stdout log.
func (s *supervisor) collectTerminal(t *task, terminal int) error {
	var st unix.Stat_t
	if err := unix.Fstat(terminal, &st); err != nil {
		unix.Close(terminal)
		return fmt.Errorf("read terminal: %w", err)
	}
	stream, err := s.pump.Add(terminal, logpump.Output(t.rec.Spec.Stdout))
	if err != nil {
		unix.Close(terminal)
		return err
	}
	s.mu.Lock()
	t.streams[0], t.rec.Terminal = stream, uint64(st.Dev)
	s.mu.Unlock()
	return nil
}

// openIdleStdin returns an input that never has data or EOF: a pipe that is open for both reading
// and writing.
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

// resizeTerminal sets the terminal's size, which notifies the process in it.
func resizeTerminal(master *os.File, size cluster.TerminalSize) {
	_ = rawfd.Do(master, func(fd int) error { // fails harmlessly if it is closed
		return unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: clampUint16(size.Height), Col: clampUint16(size.Width)})
	})
}

func clampUint16(n int) uint16 { return uint16(min(max(n, 0), 1<<16-1)) }

// readBuffered reads what a non-blocking terminal or pipe holds now, regardless of its deadline.
func readBuffered(f *os.File, buffer []byte) (n int, err error) {
	err = rawfd.Do(f, func(fd int) (err error) {
		n, err = unix.Read(fd, buffer)
		return err
	})
	return max(n, 0), err
}
