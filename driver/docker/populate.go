// This file fills empty volumes with the image's files. The engine does that only for its own
// volumes, and does not recover from an interruption.

package docker

import (
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/client"

	"github.com/cluster/cluster/driver"
	own "github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// populateVolumes fills the task's empty volumes that have Populate set. It returns the task's
// volumes, of which those remain Unclaimed for which the image has no directory.
func (d *Driver) populateVolumes(ctx context.Context, t driver.Task, create client.ContainerCreateOptions) ([]driver.Volume, error) {
	volumes := slices.Clone(t.Volumes)
	for i, v := range volumes {
		if !v.Populate {
			continue
		}
		stillEmpty, err := own.Populate(v.Source, func(dir string) (bool, error) { return d.copyFromImage(ctx, t, create, v.Target, dir) })
		if err != nil {
			return nil, fmt.Errorf("populate the volume at %s from the image: %w", v.Target, err)
		}
		volumes[i].Unclaimed = v.Unclaimed && stillEmpty
	}
	return volumes, nil
}

// copyFromImage copies a directory of the task's image into the empty host directory dir, through a
// container without mounts. It returns false if the image has no such directory.
func (d *Driver) copyFromImage(ctx context.Context, t driver.Task, create client.ContainerCreateOptions, from, dir string) (found bool, err error) {
	id, err := d.create(ctx, t, imageTrial(t, create))
	if err != nil {
		return false, err
	}
	defer d.removeTrialContainer(ctx, t, id)
	from, mode, err := d.containerFiles(ctx, id).resolve(from, nil)
	if isNotFound(err) || err == nil && !mode.IsDir() {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	archive, err := d.engine.api().CopyFromContainer(ctx, id, client.CopyFromContainerOptions{SourcePath: from})
	if err != nil {
		return false, err
	}
	defer archive.Content.Close()
	return true, treecopy.ExtractDir(ctx, archive.Content, dir)
}
