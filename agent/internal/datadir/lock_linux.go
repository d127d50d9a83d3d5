// This file keeps the agent from using its directory during a repair.

package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// LockOutAgent takes the lock that a running agent holds. The supervisor and its tasks can keep
// running.
func (d Dir) LockOutAgent() (*os.File, error) {
	if err := d.CheckRepairable(); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(d.Supervisor(), 0o700); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(filepath.Join(d.Supervisor(), "agent.lock"), os.O_RDONLY|os.O_CREATE, 0o600)
	if errors.Is(err, os.ErrPermission) {
		return nil, fmt.Errorf("%w: run this command as the agent's user, usually root", err)
	} else if err != nil {
		return nil, err
	}
	if err := lockAgentFile(file); err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

func lockAgentFile(file *os.File) error {
	switch err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return errors.New("its agent is running: stop it first, for example with `systemctl stop cluster`; " +
			"tasks keep running")
	case err != nil:
		return &os.PathError{Op: "lock", Path: file.Name(), Err: err}
	}
	return nil
}
