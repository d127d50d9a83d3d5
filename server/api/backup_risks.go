// This file defines the routes about backups at risk: those of a shrunken volume, and those that
// stay on their volume's node.

package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

var (
	// BackupShrinkDismiss lets the backup in [cluster.VolumeBackup.Shrink] expire, and returns it.
	BackupShrinkDismiss = Route{Method: "PUT", Path: "/v1/backup/volume/{volume}/dismiss", Needs: WriteVolume, Kind: Write}
	// NodeArchiveDisk returns the [cluster.BackupDisk] of the directory in an [ArchiveRequest], for a
	// volume in the node's data directory.
	NodeArchiveDisk = Route{Method: "PUT", Path: "/v1/client/archive/disk", Needs: ActAsServer, Kind: OnNode, Global: true}
)

func backupRiskRoutes() []Route { return []Route{BackupShrinkDismiss, NodeArchiveDisk} }

// DismissBackupShrink accepts that the volume has shrunk, and returns the backup that was held. The
// error has CodeRejected if none is.
func (c *Client) DismissBackupShrink(ctx context.Context, id cluster.ID) (*cluster.BackupShrink, error) {
	out, err := put[cluster.BackupShrink](ctx, c, BackupShrinkDismiss.URL(id.String()), Query{}, struct{}{})
	return out, explainMissingRoute(err, "the shrink guard")
}
