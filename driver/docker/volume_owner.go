// This file sets the owner of new volumes.

package docker

import (
	"context"
	"os"

	"github.com/cluster/cluster/driver"
)

// chownNewVolumes makes the container's user the owner of new volumes. Otherwise a non-root image
// could not write to them.
func (d *Driver) chownNewVolumes(ctx context.Context, containerID string, t driver.Task) {
	for _, v := range t.Volumes {
		if !v.Unclaimed || v.ReadOnly {
			continue
		}
		uid, gid, err := d.containerUser(ctx, containerID)
		if err == nil && uid != 0 {
			err = os.Chown(v.Source, uid, gid)
		}
		if err != nil {
			d.log.Warn("cannot change the owner of a new volume; it remains owned by root", "task", t.ID, "volume", v.Source, "err", err)
		}
	}
}
