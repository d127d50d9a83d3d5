//go:build unix

package logindex

import "syscall"

// openFlags guard against links and FIFOs, because tasks may have write access to the directory.
const openFlags = syscall.O_NOFOLLOW | syscall.O_NONBLOCK
