package supervise

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// heldSocket is a socket that the supervisor holds for the agent.
type heldSocket struct {
	InheritedSocket     // as the agent described it
	localFD         int // the supervisor's descriptor
}

// holdSockets duplicates the agent's sockets, replacing those held so far.
func (s *supervisor) holdSockets(by holdRequest) error {
	pidfd, err := unix.PidfdOpen(by.PID, 0)
	if err != nil {
		return fmt.Errorf("hold sockets: %w", err)
	}
	defer unix.Close(pidfd)
	var all []heldSocket
	for _, h := range by.All {
		own, err := unix.PidfdGetfd(pidfd, h.FD, 0)
		if err != nil {
			closeSockets(all)
			return fmt.Errorf("hold socket %q: %w", h.Name, err)
		}
		all = append(all, heldSocket{h, own})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	closeSockets(s.sockets)
	s.sockets = all
	return nil
}

func closeSockets(all []heldSocket) {
	for _, one := range all {
		unix.Close(one.localFD)
	}
}

// passSockets appends the held sockets to a new agent's files, and returns the value of
// envInheritedSockets.
func (s *supervisor) passSockets(files []uintptr) (_ []uintptr, env string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var lines []string
	for _, one := range s.sockets {
		lines = append(lines, fmt.Sprintf("%d %s", len(files), one.Name))
		files = append(files, uintptr(one.localFD))
	}
	return files, strings.Join(lines, "\n")
}

// InheritedSockets returns the sockets inherited from the previous agent. It may be called only once.
func InheritedSockets() Sockets {
	all := Sockets{}
	for line := range strings.Lines(os.Getenv(envInheritedSockets)) {
		number, name, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		if fd, err := strconv.Atoi(number); err == nil && fd > 3 {
			unix.CloseOnExec(fd)
			all[name] = append(all[name], os.NewFile(uintptr(fd), name))
		}
	}
	os.Unsetenv(envInheritedSockets)
	return all
}

// Close closes the sockets that have not been taken.
func (s Sockets) Close() error {
	for name := range s {
		for f := s.take(name); f != nil; f = s.take(name) {
			f.Close()
		}
	}
	return nil
}
