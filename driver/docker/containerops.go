// This file copies the files and lists the processes of running containers.

package docker

import (
	"context"
	"fmt"
	"io"
	"io/fs"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/container/containerops"
)

var _ containerops.Driver = (*Driver)(nil)

// runningContainer returns the ID of the task's container, or driver.ErrUnknown unless it runs or
// is paused.
func (d *Driver) runningContainer(ctx context.Context, t driver.Task) (string, error) {
	found, err := d.findContainer(ctx, t.ID)
	if err == nil && found.State != container.StateRunning && found.State != container.StatePaused {
		err = fmt.Errorf("it is not running: %w", driver.ErrUnknown)
	}
	return found.ID, err
}

// accessPath makes a request about a path in the task's container. Only ctx limits its duration.
func (d *Driver) accessPath(ctx context.Context, t driver.Task, path string, request func(ctx context.Context, id string) error) error {
	id, err := d.runningContainer(ctx, t)
	if err != nil {
		return err
	}
	switch err = d.engine.attempt(ctx, func(ctx context.Context) error { return request(ctx, id) }); {
	case err == nil:
		return nil
	case isNotFound(err):
		return &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	return d.engine.classifyError(err)
}

// StatPath implements containerops.Driver.
func (d *Driver) StatPath(ctx context.Context, t driver.Task, path string) (found cluster.ContainerPath, err error) {
	err = d.accessPath(ctx, t, path, func(ctx context.Context, id string) error {
		result, err := d.engine.api().ContainerStatPath(ctx, id, client.ContainerStatPathOptions{Path: path})
		found = cluster.ContainerPath{Mode: result.Stat.Mode, LinkTarget: result.Stat.LinkTarget}
		return err
	})
	return found, err
}

// CopyFrom implements containerops.Driver.
func (d *Driver) CopyFrom(ctx context.Context, t driver.Task, path string, to io.Writer) error {
	return d.accessPath(ctx, t, path, func(ctx context.Context, id string) error {
		result, err := d.engine.api().CopyFromContainer(ctx, id, client.CopyFromContainerOptions{SourcePath: path})
		if err != nil {
			return err
		}
		defer result.Content.Close()
		_, err = io.Copy(to, result.Content)
		return err
	})
}

// CopyTo implements containerops.Driver.
func (d *Driver) CopyTo(ctx context.Context, t driver.Task, dir string, chown bool, archive io.Reader) error {
	return d.accessPath(ctx, t, dir, func(ctx context.Context, id string) error {
		_, err := d.engine.api().CopyToContainer(ctx, id, client.CopyToContainerOptions{DestinationPath: dir, Content: archive, CopyUIDGID: chown})
		return err
	})
}

// ListProcesses implements containerops.Driver. The engine runs its host's ps.
func (d *Driver) ListProcesses(ctx context.Context, t driver.Task) (table cluster.ProcessTable, err error) {
	id, err := d.runningContainer(ctx, t)
	if err != nil {
		return table, err
	}
	err = d.engine.call(ctx, func(ctx context.Context) error {
		result, err := d.engine.api().ContainerTop(ctx, id, client.ContainerTopOptions{})
		table = cluster.ProcessTable{Titles: result.Titles, Processes: result.Processes}
		return err
	})
	return table, err
}
