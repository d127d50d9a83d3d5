// This file keeps the process's environment from the project's files.

package projectrun

import "syscall"

// hideEnvironment makes /proc/self/environ, which has the token, unreadable for an unprivileged process.
// A project could otherwise name it as a file, directly or through a symbolic link.
func hideEnvironment() error {
	if _, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_DUMPABLE, 0, 0); errno != 0 {
		return errno
	}
	return nil
}
