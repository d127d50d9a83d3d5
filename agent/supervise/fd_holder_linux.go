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
)

const (
	// holderTimeout is how long a keeper without a supervisor waits for the next one.
	holderTimeout = time.Hour

	// holderRestartDelay is how soon a keeper that somebody killed is replaced.
	holderRestartDelay = time.Second
)

// fdHolder is a process that does nothing but hold what the supervisor holds: it shares the
// supervisor's table of descriptors. When the supervisor is killed it lets go of everything except
// the tasks' pipes, whose content is lost once nobody has them open, the other ends of their terminals,
// without which they would be hung up, and the pidfds, behind which
// newer kernels remember how a process ended. The next supervisor takes these over and ends it.
//
// It is forked without an exec, runs no Go code that needs the runtime, and gives back the memory it
// was born with: it costs some ten pages, where the same program executed anew would cost 4 MB.
type fdHolder struct {
	mu     sync.Mutex
	pid    int // 0: there is none
	start  uint64
	warned bool // that there cannot be one
}

// ensureHolder sees to it that there is a keeper.
func (s *supervisor) ensureHolder() {
	s.holder.mu.Lock()
	defer s.holder.mu.Unlock()
	if s.holder.pid != 0 || s.ctx.Err() != nil {
		return
	}
	pid, start, err := s.reaper.startHolder(s.onHolderExit)
	if err == nil {
		s.holder.pid, s.holder.start = pid, start
		err = writeFile(s.holderPIDFile(), fmt.Appendf(nil, "%d %d\n", pid, start), false)
	}
	if err != nil && !s.holder.warned {
		s.holder.warned = true
		s.log.Warn("cannot start the log keeper; if the supervisor is killed, tasks that exit before it restarts may lose their last output", "err", err)
	}
}

func (s *supervisor) holderPIDFile() string { return filepath.Join(s.config.Dir, "keeper") }

// onHolderExit has another one take its place.
func (s *supervisor) onHolderExit(e Exit) {
	s.goTracked(func() {
		if s.ctx.Err() == nil {
			s.log.Warn("log keeper exited, restarting it", "status", e.Code, "signal", e.Signal)
		}
		s.holder.mu.Lock()
		s.holder.pid = 0
		s.holder.mu.Unlock()
		s.sleep(holderRestartDelay)
		s.ensureHolder()
	})
}

// stopHolder is for a supervisor that leaves no task behind.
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

// recoveredFDs is what a supervisor before this one has left with its keeper.
type recoveredFDs struct {
	pidfd  int            // the keeper's, -1 if there is none
	pidfds map[uint64]int // number of a pidfd there, by its inode
	// terminals are the numbers of what reads the terminals of containers, by the devices where these are.
	terminals map[uint64]int
}

// openRecoveredFDs finds the keeper of the supervisor before this one, if it lives.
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
	entries, _ := os.ReadDir(dir) // not permitted: nothing to learn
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

// takePidfd returns a descriptor of a process that has ended, known by its pidfd's inode, or -1.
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

// takeTerminal returns what reads a task's terminal, or -1: then the kernel has hung it up.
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

// close ends that keeper: all it had is in our hands.
func (r recoveredFDs) close() {
	if r.pidfd >= 0 {
		unix.PidfdSendSignal(r.pidfd, unix.SIGKILL, nil, 0)
		unix.Close(r.pidfd)
	}
}

// pidfdInode identifies a process for as long as the machine runs. It is 0 before Linux 6.9, where
// pidfds have no inodes of their own.
func pidfdInode(fd int) uint64 {
	var fs unix.Statfs_t
	var st unix.Stat_t
	if fd < 0 || unix.Fstatfs(fd, &fs) != nil || fs.Type != unix.PID_FS_MAGIC || unix.Fstat(fd, &st) != nil {
		return 0
	}
	return st.Ino
}
