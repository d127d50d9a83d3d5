package supervise

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// procStat holds fields of /proc/PID/stat.
type procStat struct {
	pid, ppid, pgrp, session int
	state                    byte
	start                    uint64 // clock ticks since boot; with the PID and boot ID it identifies a process
	ticks                    uint64 // CPU time, user and system
	rss                      int64  // pages
	status                   int    // wait status of a zombie, if readable
}

// readProcFile is like os.ReadFile, with less than half of its system calls. Identifying one API
// caller reads dozens of files.
func readProcFile(path string) ([]byte, error) {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	for err == unix.EINTR {
		fd, err = unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	}
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	defer unix.Close(fd)
	var content []byte
	var chunk [4096]byte
	for {
		switch n, err := unix.Read(fd, chunk[:]); {
		case err == unix.EINTR:
		case err != nil:
			return content, &os.PathError{Op: "read", Path: path, Err: err}
		case n == 0:
			return content, nil
		default:
			content = append(content, chunk[:n]...)
		}
	}
}

func readStat(pid int) (procStat, error) {
	b, err := readProcFile(procFile(pid, "stat"))
	if err != nil {
		return procStat{}, err
	}
	return parseStat(string(b))
}

// parseStat parses /proc/PID/stat. The command name may contain any character.
func parseStat(line string) (procStat, error) {
	open, closing := strings.IndexByte(line, '('), strings.LastIndexByte(line, ')')
	if open < 0 || closing < open {
		return procStat{}, errors.New("parse process status: missing command")
	}
	f := strings.Fields(line[closing+1:]) // f[0] is field 3 of proc(5)
	if len(f) < 22 {
		return procStat{}, fmt.Errorf("parse process status: %d fields", len(f)+2)
	}
	number := func(field int) int64 {
		if field-3 >= len(f) {
			return 0
		}
		n, _ := strconv.ParseInt(f[field-3], 10, 64)
		return n
	}
	pid, err := strconv.Atoi(strings.TrimSpace(line[:open]))
	if err != nil {
		return procStat{}, fmt.Errorf("parse process status: %w", err)
	}
	return procStat{
		pid:     pid,
		state:   f[0][0],
		ppid:    int(number(4)),
		pgrp:    int(number(5)),
		session: int(number(6)),
		ticks:   uint64(number(14) + number(15)),
		start:   uint64(number(22)),
		rss:     number(24),
		status:  int(number(52)),
	}, nil
}

// isAlive reports whether the process is neither a zombie nor dead.
func (s procStat) isAlive() bool { return s.state != 'Z' && s.state != 'X' && s.state != 'x' }

// isAlive reports whether the process exists and is not a zombie.
func isAlive(pid int) bool {
	s, err := readStat(pid)
	return err == nil && s.isAlive()
}

// listProcesses returns all visible processes.
func listProcesses() ([]procStat, error) {
	dir, err := os.Open("/proc")
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(-1)
	if err != nil {
		return nil, err
	}
	var all []procStat
	for _, name := range names {
		pid, err := strconv.Atoi(name)
		if err != nil {
			continue
		}
		if s, err := readStat(pid); err == nil {
			all = append(all, s)
		}
	}
	return all, nil
}

// hasEnv reports whether a process started with "KEY=value" in its environment. It reports false if
// that is unreadable.
func hasEnv(pid int, variable string) bool {
	env, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/environ")
	for entry := range bytes.SplitSeq(env, []byte{0}) {
		if string(entry) == variable {
			return true
		}
	}
	return false
}

// taskIDOf returns the MarkerEnv that a process started with, or "" if it has none or is
// unreadable.
func taskIDOf(pid int) string {
	env, _ := readProcFile(procFile(pid, "environ"))
	for entry := range bytes.SplitSeq(env, []byte{0}) {
		if id, ok := bytes.CutPrefix(entry, []byte(MarkerEnv+"=")); ok {
			return string(id)
		}
	}
	return ""
}

// openProcess returns a close-on-exec pidfd of the process with this PID and start time. The error
// is unix.ESRCH if it is gone.
func openProcess(pid int, start uint64) (int, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return -1, err
	}
	s, err := readStat(pid) // after opening, to detect PID reuse
	if err != nil || s.start != start {
		unix.Close(fd)
		return -1, unix.ESRCH
	}
	return fd, nil
}

// readExitStatus gets the exit status of a process that is not a child: from its zombie or, once it
// is reaped, from the pidfd (Linux 6.15). ok is false if it is alive or the status is not available
// yet.
func readExitStatus(pid int, start uint64, pidfd int) (status unix.WaitStatus, ok bool) {
	if s, err := readStat(pid); err == nil && s.start == start {
		// Without permission to inspect the process, its status reads as 0.
		if s.state == 'Z' && (s.status != 0 || os.Geteuid() == 0) {
			return unix.WaitStatus(s.status), true
		}
		return 0, false
	}
	info := unix.PidfdInfo{Mask: unix.PIDFD_INFO_EXIT}
	if err := pidfdInfo(pidfd, &info); err != nil || info.Mask&unix.PIDFD_INFO_EXIT == 0 {
		return 0, false
	}
	return unix.WaitStatus(info.Exit_code), true
}

func exitFromWaitStatus(w unix.WaitStatus) Exit {
	if w.Signaled() {
		return Exit{Signal: int(w.Signal())}
	}
	return Exit{Code: w.ExitStatus()}
}
