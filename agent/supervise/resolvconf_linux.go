// This file keeps the tasks' own /etc/hosts and /etc/resolv.conf mounted.

package supervise

import (
	"bytes"
	"context"
	"os"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// noteNameFiles starts nameFilesLoop if the task has its own hosts and resolv.conf.
func (s *supervisor) noteNameFiles(v container.Isolation) {
	if v.HasDNSFiles() {
		wakeup.Send(s.hasNameFiles)
	}
}

// nameFilesLoop remounts the tasks' own /etc/hosts and /etc/resolv.conf whenever the host's files
// are replaced. It is idle until there is such a task.
func (s *supervisor) nameFilesLoop() {
	select {
	case <-s.hasNameFiles:
	case <-s.ctx.Done():
		return
	}
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		s.log.Warn("tasks may see the host's /etc/hosts and /etc/resolv.conf instead of their own if these are replaced", "err", err)
		return
	}
	changes := os.NewFile(uintptr(fd), "inotify")
	defer changes.Close()
	defer context.AfterFunc(s.ctx, func() { changes.Close() })()
	for _, dir := range container.DNSFileDirs() {
		if _, err := unix.InotifyAddWatch(fd, dir, unix.IN_CREATE|unix.IN_MOVED_TO|unix.IN_DELETE|unix.IN_MOVED_FROM); err != nil {
			s.log.Warn("tasks may see the host's DNS configuration files instead of their own if these are replaced", "path", dir, "err", err)
		}
	}
	s.remountNameFiles()
	for events := make([]byte, 4096); ; {
		n, err := changes.Read(events)
		if err != nil {
			return
		}
		if bytes.Contains(events[:n], []byte("hosts")) || bytes.Contains(events[:n], []byte("resolv")) {
			s.remountNameFiles()
		}
	}
}

// remountNameFiles restores the mounts that tasks have lost.
func (s *supervisor) remountNameFiles() {
	s.mu.Lock()
	var all []*task
	for _, t := range s.tasks {
		if t.rec.Exit == nil && t.rec.Spec.view().HasDNSFiles() {
			all = append(all, t)
		}
	}
	s.mu.Unlock()
	for _, t := range all {
		select {
		case <-t.started:
		case <-s.ctx.Done():
			return
		}
		s.mu.Lock()
		pid, view, ended := t.rec.PID, t.rec.Spec.view(), t.rec.Exit != nil || t.rec.Boot != s.bootID || t.pidfd < 0
		s.mu.Unlock()
		if ended {
			continue
		}
		if err := container.RemountDNSFiles(pid, view); err != nil { // a file is briefly missing while being replaced; another event follows
			s.log.Debug("task may see the host's DNS configuration files", "task", t.rec.Spec.ID, "err", err)
		}
	}
}
