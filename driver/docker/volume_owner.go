package docker

import (
	"context"
	"os"

	"github.com/cluster/cluster/driver"
)

// chownNewVolumes gives volumes that are nobody's yet to the user as whom the container will run: an image of another user than root could not write there.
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
