// Package attach defines how a client gets the standard streams of a container's main process, for
// `cluster compose run`. Logs cannot carry them: they rotate, and Docker Engine stores them as text.
//
// A task with [Option] starts only once a client has attached, and is killed if that client is lost.
package attach

import (
	"context"
	"io"

	"github.com/cluster/cluster/driver"
)

// Option is the boolean task option that makes a task wait for a client.
const Option = "attach"

// Attribute is the node attribute of a container runtime that supports Option.
const Attribute = "driver.docker.attach"

// Driver is a driver that supports [Option].
type Driver interface {
	// StartAttached is like Start, for a task that has not been started. ctx limits only the start.
	StartAttached(ctx context.Context, t driver.Task, notice func(string)) (Streams, error)
}

// Streams are the standard streams of a process. Input and output may be used concurrently.
type Streams interface {
	// Write writes to standard input. It fails if the process no longer reads it.
	io.Writer
	// CloseWrite ends the input.
	CloseWrite() error
	// CopyOutput copies the output to its end, however slow the writers are, or fails. The task's
	// logs also get it.
	CopyOutput(stdout, stderr io.Writer) error
	// Close releases the streams, and interrupts the other methods. A process that still runs sees
	// the end of its input.
	Close() error
}
