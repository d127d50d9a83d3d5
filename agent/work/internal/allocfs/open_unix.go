//go:build unix

package allocfs

import "syscall"

// NonBlocking keeps opening a FIFO from blocking until it has a writer.
const NonBlocking = syscall.O_NONBLOCK
