// Package containerops defines what a container runtime can do in a running container without any
// help from its image: run a command as another user, copy files, and list processes.
package containerops

import (
	"context"
	"io"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Driver is a driver whose tasks are containers. t must be the task as it was passed to Start. Paths
// are those of the container, and start at its root. An error wraps driver.ErrUnknown if the task is
// not running, and fs.ErrNotExist if the path does not exist.
type Driver interface {
	// ExecAs is driver.Executor's Exec, as a user of the container: a name or UID, with an optional
	// ":GROUP". "" is the task's user.
	ExecAs(ctx context.Context, t driver.Task, user string, e driver.ExecRequest) (driver.Exit, error)
	// StatPath describes a file. It follows a final symbolic link only if the path ends in "/" or "/.".
	StatPath(ctx context.Context, t driver.Task, path string) (cluster.ContainerPath, error)
	// CopyFrom writes the file or directory that StatPath describes as a tar archive. The names in it
	// start with the last element of the path.
	CopyFrom(ctx context.Context, t driver.Task, path string, to io.Writer) error
	// CopyTo extracts a tar archive into an existing directory. It never replaces a directory with a
	// file, or the reverse. The files keep the archive's owners, unless chown gives them to the
	// task's user. After an error, some of them may have been written.
	CopyTo(ctx context.Context, t driver.Task, dir string, chown bool, archive io.Reader) error
	// ListProcesses returns the container's processes.
	ListProcesses(ctx context.Context, t driver.Task) (cluster.ProcessTable, error)
}
