// This file implements the drivers' health checks, which start a container that exits at once.

package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// CheckOverlay returns nil if a container can start with its writable layer at scratch. It creates
// the directory for the test, and removes it.
func CheckOverlay(scratch string) error {
	layer := scratch + ".layer"
	b, err := Spec{Layers: []string{layer}, Scratch: scratch}, os.MkdirAll(layer, 0o700)
	if err == nil {
		err = tryStart(b, func() error { return nil })
	}
	return errors.Join(err, b.Clear(), os.RemoveAll(layer))
}

// rootTrial remembers that [CheckStart] has succeeded.
var rootTrial struct {
	mu     sync.Mutex
	passed bool
}

// CheckStart returns nil if a container can start with a directory as its root. It writes nothing to
// disk. Only success is cached. It is safe for concurrent use.
func CheckStart() (err error) {
	rootTrial.mu.Lock()
	defer rootTrial.mu.Unlock()
	if rootTrial.passed {
		return nil
	}
	const root = "/etc" // any directory that the start does not read; only the trial sees the tmpfs
	err = tryStart(Spec{Root: root}, func() error {
		if err := unshareMounts(); err != nil {
			return err
		}
		return unix.Mount("tmpfs", root, "tmpfs", 0, "size=64k")
	})
	rootTrial.passed = err == nil
	return err
}

// tryStart takes every step of a start except the exec, outside the cgroups of tasks. prepare runs
// first, on the same thread.
func tryStart(b Spec, prepare func() error) error {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	b.Seccomp = `{"defaultAction": "SCMP_ACT_ALLOW"}` // compiling the default profile costs more than all other steps
	attr := &syscall.ProcAttr{Files: []uintptr{null.Fd(), null.Fd(), null.Fd()}, Sys: &syscall.SysProcAttr{Setsid: true}}
	OnLockedThread(func() {
		if err = prepare(); err == nil {
			err = runTrial(Isolation{Box: &b}, attr)
		}
	})
	if errors.Is(err, fs.ErrPermission) && inUserNamespace() {
		err = fmt.Errorf("%w: in an LXC guest, enable nesting (on Proxmox: pct set ID -features nesting=1)", err)
	}
	if err != nil {
		return fmt.Errorf("start a test container: %w", err)
	}
	return nil
}

func runTrial(v Isolation, attr *syscall.ProcAttr) error {
	e, err := v.CreateContainer(Program{Command: "trial", trial: true}, attr)
	if err != nil {
		return err
	}
	defer e.Close()
	pid, err := syscall.ForkExec(e.Path, []string{"trial"}, attr)
	if err != nil {
		return fmt.Errorf("create its process: %w", err)
	}
	err = e.WaitStarted()
	var status unix.WaitStatus
	for {
		if _, err := unix.Wait4(pid, &status, 0, nil); err != unix.EINTR {
			break
		}
	}
	if err == nil && status.Signaled() {
		err = fmt.Errorf("it was killed by signal %d", status.Signal())
	}
	return err
}
