//go:build unix

package work

import "syscall"

// nonBlocking keeps opening a FIFO from blocking until it has a writer.
const nonBlocking = syscall.O_NONBLOCK
