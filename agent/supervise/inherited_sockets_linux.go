package supervise

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// heldSocket is one that the supervisor holds for the agent.
type heldSocket struct {
	Held        // as the agent knows it
	localFD int // the supervisor's descriptor of it
}

// holdSockets takes copies of the agent's sockets, in place of those that are held.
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

// passSockets gives a new agent what is held, behind its other files: it returns what to tell it.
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

// LeftSockets are those that the agent before this one has left. It can be called once.
func LeftSockets() Sockets {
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

// Close closes what nobody has taken.
func (s Sockets) Close() error {
	for name := range s {
		for f := s.take(name); f != nil; f = s.take(name) {
			f.Close()
		}
	}
	return nil
}
