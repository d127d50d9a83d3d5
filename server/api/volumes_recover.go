// This file defines the routes that list and restore a volume's backups without its node.

package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
)

// The leader serves these routes through any node that can read the backups.
var (
	VolumeBackupsList  = Route{Method: "GET", Path: "/v1/backup/volume/{volume}", Needs: ReadVolume}
	VolumeRecover      = Route{Method: "PUT", Path: "/v1/backup/volume/{volume}/restore", Needs: WriteVolume, Kind: Write}
	VolumeRecoveryRead = Route{Method: "GET", Path: "/v1/backup/volume/{volume}/restore", Needs: ReadVolume}
	// VolumeRecoverFrom is VolumeRecover for a request with From or Path, which servers up to 0.4.0 would ignore.
	VolumeRecoverFrom = Route{Method: "PUT", Path: "/v1/backup/restore/{volume}", Needs: WriteVolume, Kind: Write}
)

// VolumeRecoverRequest is the body of VolumeRecover.
type VolumeRecoverRequest struct {
	StoredBackupRestoreRequest
	Backup string // a name from VolumeBackupsList
	// Lost abandons a lost volume once the backup is verified, and restores it on another node. It
	// needs the capabilities of VolumeReplace.
	Lost   bool
	NodeID cluster.ID `json:",omitzero"` // that node; zero lets the servers choose
	// From selects the backups of another volume, or of a deleted one. It needs ReadFS in that namespace.
	From *BackupSource `json:",omitempty"`
	// Path restores only this file or directory, like CopyToVolume: tasks may run, existing files are
	// overwritten, and others stay. It is percent-encoded in JSON.
	Path filetree.Name `json:",omitempty"`
}

// BackupSource names a volume that exists or is deleted.
type BackupSource struct{ Namespace, Name string }

// VolumeBackups lists the backups of a volume and its predecessors in all their destinations. With
// servers up to 0.3.0, it is the same as StoredBackups.
func (c *Client) VolumeBackups(ctx context.Context, id cluster.ID) (*StoredBackups, error) {
	out, _, err := read[*StoredBackups](ctx, c, VolumeBackupsList.URL(id.String()), Query{})
	if isMissingRoute(err) {
		return c.StoredBackups(ctx, id)
	}
	return out, err
}

// RecoverVolume has the leader restore one of the backups that VolumeBackups lists. It waits a few
// seconds for the result; if the operation still runs then, poll VolumeRecovery.
func (c *Client) RecoverVolume(ctx context.Context, id cluster.ID, req VolumeRecoverRequest) (*VolumeOperation, error) {
	route, feature := VolumeRecover, "restores through other nodes"
	if req.From != nil || req.Path != "" {
		route, feature = VolumeRecoverFrom, "restores of one path or into another volume"
	}
	out, err := put[VolumeOperation](ctx, c, route.URL(id.String()), Query{}, req)
	return out, explainMissingRoute(err, feature)
}

// VolumeRecovery returns the current leader's latest restore of the volume, or nil. id can also be
// that of the lost volume that the restore has replaced.
func (c *Client) VolumeRecovery(ctx context.Context, namespace string, id cluster.ID) (*VolumeOperation, error) {
	out, _, err := read[*VolumeOperation](ctx, c, VolumeRecoveryRead.URL(id.String()), Query{Namespace: namespace})
	return out, err
}
