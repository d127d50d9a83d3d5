//go:build !linux

package allocfs

import "os"

// MountSecrets does nothing on this platform.
func (d Dir) MountSecrets(string, string, os.FileMode, int, bool) error { return nil }

// UnmountSecrets removes the task's secrets.
func (d Dir) UnmountSecrets(task string) error { return d.clearSecrets(task) }
