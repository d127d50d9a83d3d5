// This file manages the descriptor holder, which keeps task pipes open when the supervisor is
// killed.

package supervise

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// holderTimeout is how long an orphaned descriptor holder waits for the next supervisor.
	holderTimeout = time.Hour

	// holderRestartDelay is the delay before a killed holder is replaced.
	holderRestartDelay = time.Second
)

// fdHolder tracks the descriptor holder, a process that only shares the supervisor's descriptor
// table. When the supervisor is killed, the holder closes everything except:
//
//   - the tasks' pipes, whose content is lost once nothing has them open;
//   - their terminal masters, without which the tasks would be hung up;
//   - their pidfds, through which newer kernels keep the exit status.
//
// The next supervisor takes these over and kills the holder.
//
// It is forked without an exec, runs no code that needs the Go runtime, and unmaps its inherited
// memory. It costs about ten pages, where executing the binary again would cost 4 MB.
type fdHolder struct {
	mu     sync.Mutex
	pid    int // 0 if it is not running
	start  uint64
	warned bool // a failure to start it has been logged
}

// ensureHolder starts the descriptor holder unless it is running.
func (s *supervisor) ensureHolder() {
	s.holder.mu.Lock()
	defer s.holder.mu.Unlock()
	if s.holder.pid != 0 || s.ctx.Err() != nil {
		return
	}
	pid, start, err := s.reaper.startHolder(s.onHolderExit)
	if err == nil {
		s.holder.pid, s.holder.start = pid, start
		err = os.WriteFile(s.holderPIDFile(), fmt.Appendf(nil, "%d %d\n", pid, start), 0o600)
	}
	if err != nil && !s.holder.warned {
		s.holder.warned = true
		s.log.Warn("cannot start the descriptor holder; if the supervisor is killed, tasks that exit before it restarts may lose their last output", "err", err)
	}
}

func (s *supervisor) holderPIDFile() string { return filepath.Join(s.config.Dir, "keeper") }

// onHolderExit restarts the holder after a delay.
func (s *supervisor) onHolderExit(e Exit) {
	s.goTracked(func() {
		if s.ctx.Err() == nil {
			s.log.Warn("descriptor holder exited, restarting it", "status", e.Code, "signal", e.Signal)
		}
		s.holder.mu.Lock()
		s.holder.pid = 0
		s.holder.mu.Unlock()
		timeutil.Sleep(s.ctx, holderRestartDelay)
		s.ensureHolder()
	})
}

// stopHolder kills the holder. It is for a supervisor that leaves no tasks behind.
func (s *supervisor) stopHolder() {
	s.holder.mu.Lock()
	defer s.holder.mu.Unlock()
	if s.holder.pid == 0 {
		return
	}
	if fd, err := openProcess(s.holder.pid, s.holder.start); err == nil {
		recoveredFDs{pidfd: fd}.close()
	}
	os.Remove(s.holderPIDFile())
}

// recoveredFDs gives access to the descriptors in the previous supervisor's holder.
type recoveredFDs struct {
	pidfd  int            // of the holder; -1 if there is none
	pidfds map[uint64]int // descriptor numbers in the holder, by inode
	// terminals holds the descriptor numbers of containers' terminal masters, by devpts device.
	terminals map[uint64]int
}

// openRecoveredFDs finds the previous supervisor's holder, if it is alive.
func (s *supervisor) openRecoveredFDs() recoveredFDs {
	e := recoveredFDs{pidfd: -1}
	b, err := os.ReadFile(s.holderPIDFile())
	if err != nil {
		return e
	}
	first, second, _ := strings.Cut(strings.TrimSpace(string(b)), " ")
	pid, ok := parseUint32(first)
	start, err := strconv.ParseUint(second, 10, 64)
	if !ok || pid < 2 || err != nil {
		return e
	}
	if e.pidfd, err = openProcess(int(pid), start); err != nil {
		return recoveredFDs{pidfd: -1}
	}
	e.pidfds, e.terminals = map[uint64]int{}, map[uint64]int{}
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	entries, _ := os.ReadDir(dir) // without permission, nothing is recovered
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		link, _ := os.Readlink(path)
		var st unix.Stat_t
		fd, ok := parseUint32(entry.Name())
		switch {
		case !ok || unix.Stat(path, &st) != nil:
		case strings.Contains(link, "[pidfd]"):
			e.pidfds[st.Ino] = int(fd)
		case st.Mode&unix.S_IFMT == unix.S_IFCHR && uint64(st.Rdev) == unix.Mkdev(ptmxMajor, ptmxMinor):
			e.terminals[uint64(st.Dev)] = int(fd)
		}
	}
	return e
}

// takePidfd returns a copy of the holder's pidfd with this inode, or -1.
func (r recoveredFDs) takePidfd(inode uint64) int {
	fd, ok := r.pidfds[inode]
	if !ok || inode == 0 {
		return -1
	}
	fd, err := unix.PidfdGetfd(r.pidfd, fd, 0)
	if err != nil {
		return -1
	}
	if pidfdInode(fd) != inode {
		unix.Close(fd)
		return -1
	}
	return fd
}

// takeTerminal returns a copy of a task's terminal master, or -1 if the kernel has hung it up.
func (r recoveredFDs) takeTerminal(device uint64) int {
	fd, ok := r.terminals[device]
	if !ok || device == 0 {
		return -1
	}
	if fd, err := unix.PidfdGetfd(r.pidfd, fd, 0); err == nil {
		return fd
	}
	return -1
}

// close kills the old holder, once its descriptors have been taken over.
func (r recoveredFDs) close() {
	if r.pidfd >= 0 {
		unix.PidfdSendSignal(r.pidfd, unix.SIGKILL, nil, 0)
		unix.Close(r.pidfd)
	}
}

// pidfdInode returns an ID of the process that is unique until reboot. It is 0 before Linux 6.9,
// where pidfds have no distinct inodes.
func pidfdInode(fd int) uint64 {
	var fs unix.Statfs_t
	var st unix.Stat_t
	if fd < 0 || unix.Fstatfs(fd, &fs) != nil || fs.Type != unix.PID_FS_MAGIC || unix.Fstat(fd, &st) != nil {
		return 0
	}
	return st.Ino
}
