// This file finds the process that holds a socket. The kernel has no such query for TCP, so the
// file descriptors in /proc are searched, those of the most likely processes first.

package apiserver

import (
	"bytes"
	"fmt"
	"iter"
	"os"
	"slices"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
)

const (
	// maxRecentCallers is the number of callers that are searched first.
	maxRecentCallers = 8
	// newestPIDs is the number of most recently assigned PIDs that are searched next. Threads use
	// PIDs too.
	newestPIDs = 64
)

// socketHolder is a process and its file descriptor for a socket.
type socketHolder struct {
	pid  int
	fd   string
	link []byte // the target of /proc/PID/fd/FD
}

// isCurrent reports whether the process still holds the socket. If so, what /proc has said about the
// PID since it was found describes this process, not its zombie or a process that reuses the PID.
func (h socketHolder) isCurrent() bool {
	return linksTo(unix.AT_FDCWD, fdDir(h.pid)+"/"+h.fd, h.link)
}

// holderSearch finds the holders of sockets. The cost does not depend on the number of processes if
// the holder has called before or has just started.
//
// What it remembers only orders the search. Every result is read from /proc, so a stale or reused
// PID costs time but cannot identify a caller wrongly. The zero value is ready for concurrent use.
type holderSearch struct {
	mu     sync.Mutex // guards recent
	recent []int      // PIDs of recent callers, newest first; replaced, never modified
}

// find returns a process that has the socket open. ok is false if none is visible.
func (s *holderSearch) find(inode uint32) (holder socketHolder, ok bool) {
	if inode == 0 { // the socket was closed
		return holder, false
	}
	link := fmt.Appendf(nil, "socket:[%d]", inode)
	for pid := range s.candidates() {
		if fd, ok := findOpenFile(pid, link); ok {
			s.remember(pid)
			return socketHolder{pid, fd, link}, true
		}
	}
	return holder, false
}

// candidates yields the recent callers, then the newest processes, and then all. It may repeat a PID.
func (s *holderSearch) candidates() iter.Seq[int] {
	return func(yield func(int) bool) {
		s.mu.Lock()
		recent := s.recent
		s.mu.Unlock()
		for _, pid := range recent {
			if isProcess(pid) && !yield(pid) {
				return
			}
		}
		last := lastPID()
		for pid := last; pid > max(0, last-newestPIDs); pid-- {
			if isProcess(pid) && !yield(pid) {
				return
			}
		}
		for _, pid := range slices.Backward(allPIDs()) {
			if !yield(pid) {
				return
			}
		}
	}
}

// remember puts a caller first. It drops callers that have exited, so that short-lived ones such as
// curl do not displace a long-lived one.
func (s *holderSearch) remember(pid int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.recent) > 0 && s.recent[0] == pid {
		return
	}
	recent := []int{pid}
	for _, other := range s.recent {
		if other != pid && len(recent) < maxRecentCallers && isProcess(other) {
			recent = append(recent, other)
		}
	}
	s.recent = recent
}

// isProcess reports whether pid exists and is a process, not another of its threads. /proc also has
// a directory for each thread, but a thread's cgroup need not be that of its process. Signal 0 is
// not delivered.
func isProcess(pid int) bool {
	err := unix.Tgkill(pid, pid, 0)
	return err == nil || err == unix.EPERM
}

// lastPID returns the most recently assigned PID, or 0 if it is unknown.
func lastPID() int {
	text, _ := os.ReadFile("/proc/loadavg")
	text = bytes.TrimSpace(text)
	pid, _ := strconv.Atoi(string(text[bytes.LastIndexByte(text, ' ')+1:]))
	return pid
}

// allPIDs returns the visible processes, ascending.
func allPIDs() (pids []int) {
	proc, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer proc.Close()
	names, _ := proc.Readdirnames(-1)
	for _, name := range names {
		if pid, err := strconv.Atoi(name); err == nil {
			pids = append(pids, pid)
		}
	}
	slices.Sort(pids)
	return pids
}

func fdDir(pid int) string { return "/proc/" + strconv.Itoa(pid) + "/fd" }

// findOpenFile returns the file descriptor of a process that links to file. It is called for many
// processes with many files, so it uses system calls directly.
func findOpenFile(pid int, file []byte) (fd string, ok bool) {
	dir, err := unix.Open(fdDir(pid), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", false
	}
	defer unix.Close(dir)
	var entries [4096]byte
	for {
		n, err := unix.ReadDirent(dir, entries[:])
		if err != nil || n <= 0 {
			return "", false
		}
		_, _, names := unix.ParseDirent(entries[:n], -1, nil)
		for _, fd := range slices.Backward(names) { // a new socket tends to have a high number
			if linksTo(dir, fd, file) {
				return fd, true
			}
		}
	}
}

// linksTo reports whether a symbolic link has the target, which must be shorter than 32 bytes.
func linksTo(dir int, name string, target []byte) bool {
	var found [32]byte
	n, err := unix.Readlinkat(dir, name, found[:])
	return err == nil && bytes.Equal(found[:n], target)
}
