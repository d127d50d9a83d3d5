//go:build !arm

// This file selects the system calls that set user and group IDs.

package container

import "golang.org/x/sys/unix"

const setgroups, setresgid, setresuid = unix.SYS_SETGROUPS, unix.SYS_SETRESGID, unix.SYS_SETRESUID
