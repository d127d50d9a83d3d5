// This file copies the files and lists the processes of running containers.

package builtin

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/container/containerops"
)

var _ containerops.Driver = (*Driver)(nil)

// pidFinder is a rawexec.Processes that knows the host's PID of each task's main process.
type pidFinder interface {
	// MainPID returns driver.ErrUnknown if the task is not running.
	MainPID(ctx context.Context, id string) (int, error)
}

func (d *Driver) mainPID(ctx context.Context, t driver.Task) (int, error) {
	finder, ok := d.processes.(pidFinder)
	if !ok {
		return 0, driver.Invalidf("this node cannot look into containers")
	}
	return finder.MainPID(ctx, t.ID)
}

// withFiles calls use with the file system of the task's container.
func (d *Driver) withFiles(ctx context.Context, t driver.Task, use func(*container.Files) error) error {
	pid, err := d.mainPID(ctx, t)
	if err != nil {
		return err
	}
	files, err := container.OpenFiles(pid)
	if err != nil {
		return fmt.Errorf("%w: %v", driver.ErrUnknown, err)
	}
	if _, err = d.mainPID(ctx, t); err == nil { // otherwise the PID may have been reused
		err = use(files)
	}
	return errors.Join(err, files.Close())
}

// StatPath implements containerops.Driver.
func (d *Driver) StatPath(ctx context.Context, t driver.Task, path string) (found cluster.ContainerPath, err error) {
	err = d.withFiles(ctx, t, func(files *container.Files) (err error) {
		found, err = files.Stat(path)
		return err
	})
	return found, err
}

// CopyFrom implements containerops.Driver.
func (d *Driver) CopyFrom(ctx context.Context, t driver.Task, path string, to io.Writer) error {
	return d.withFiles(ctx, t, func(files *container.Files) error { return files.WriteArchive(ctx, path, to) })
}

// CopyTo implements containerops.Driver.
func (d *Driver) CopyTo(ctx context.Context, t driver.Task, dir string, chown bool, archive io.Reader) error {
	owner := ""
	if chown {
		t.Network = driver.Network{}
		c, err := d.config.Docker.Container(t, func(string) {})
		if err != nil {
			return err
		}
		found, _ := d.images.Held(t.ID)
		if owner, err = c.User(found.Config.User, found, found.Open); err != nil {
			return err
		}
	}
	return d.withFiles(ctx, t, func(files *container.Files) error { return files.Extract(archive, dir, owner) })
}

// ListProcesses implements containerops.Driver.
func (d *Driver) ListProcesses(ctx context.Context, t driver.Task) (cluster.ProcessTable, error) {
	pid, err := d.mainPID(ctx, t)
	if err != nil {
		return cluster.ProcessTable{}, err
	}
	return listProcesses(pid)
}
