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
	// nearbyFDs is how far a recent caller's new socket is expected from its previous one. The kernel
	// assigns the lowest free number.
	nearbyFDs = 8
)

// socketHolder is a process and its file descriptor for a socket.
type socketHolder struct {
	pid  int
	fd   int
	link []byte // the target of /proc/PID/fd/FD
}

// isCurrent reports whether the process still holds the socket. If so, what /proc has said about the
// PID since it was found describes this process, not its zombie or a process that reuses the PID.
func (h socketHolder) isCurrent() bool {
	return linksTo(unix.AT_FDCWD, fdDir(h.pid)+"/"+strconv.Itoa(h.fd), h.link)
}

// holderSearch finds the holders of sockets. The cost does not depend on the number of processes if
// the holder has called before or has just started.
//
// What it remembers only orders the search. Every result is read from /proc, so a stale or reused
// PID costs time but cannot identify a caller wrongly. The zero value is ready for concurrent use.
type holderSearch struct {
	mu     sync.Mutex     // guards recent
	recent []socketHolder // recent callers, newest first; replaced, never modified
}

// find returns a process that has the socket open. ok is false if none is visible.
func (s *holderSearch) find(inode uint32) (holder socketHolder, ok bool) {
	if inode == 0 { // the socket was closed
		return holder, false
	}
	link := fmt.Appendf(nil, "socket:[%d]", inode)
	s.mu.Lock()
	recent := s.recent
	s.mu.Unlock()
	for _, last := range recent {
		if holder, ok := findNearby(last, link); ok {
			s.remember(holder)
			return holder, true
		}
	}
	for pid := range candidatePIDs(recent) {
		if fd, ok := findOpenFile(pid, link); ok {
			holder = socketHolder{pid, fd, link}
			s.remember(holder)
			return holder, true
		}
	}
	return holder, false
}

// findNearby searches the file descriptors around that of a caller's previous socket. The caller may
// have thousands, and a search of all would delay the first request of every other process.
func findNearby(last socketHolder, link []byte) (holder socketHolder, ok bool) {
	if !isProcess(last.pid) {
		return holder, false
	}
	for distance := range nearbyFDs + 1 {
		for _, fd := range slices.Compact([]int{last.fd + distance, last.fd - distance}) {
			if holder = (socketHolder{last.pid, fd, link}); fd >= 0 && holder.isCurrent() {
				return holder, true
			}
		}
	}
	return socketHolder{}, false
}

// candidatePIDs yields the newest processes, then the recent callers, and then all. It may repeat a
// PID.
func candidatePIDs(recent []socketHolder) iter.Seq[int] {
	return func(yield func(int) bool) {
		last := lastPID()
		for pid := last; pid > max(0, last-newestPIDs); pid-- {
			if isProcess(pid) && !yield(pid) {
				return
			}
		}
		for _, caller := range recent {
			if isProcess(caller.pid) && !yield(caller.pid) {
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
func (s *holderSearch) remember(caller socketHolder) {
	s.mu.Lock()
	defer s.mu.Unlock()
	recent := []socketHolder{caller}
	for _, other := range s.recent {
		if other.pid != caller.pid && len(recent) < maxRecentCallers && isProcess(other.pid) {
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
func findOpenFile(pid int, file []byte) (fd int, ok bool) {
	dir, err := unix.Open(fdDir(pid), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, false
	}
	defer unix.Close(dir)
	var entries [4096]byte
	for {
		n, err := unix.ReadDirent(dir, entries[:])
		if err != nil || n <= 0 {
			return 0, false
		}
		_, _, names := unix.ParseDirent(entries[:n], -1, nil)
		for _, name := range slices.Backward(names) { // a new socket tends to have a high number
			if linksTo(dir, name, file) {
				fd, err := strconv.Atoi(name)
				return fd, err == nil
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
