// This file defines the routes for the backups in a node's configured destination.

package api

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes that the volume's node serves with the volume's current destination.
var (
	// StoredBackupsList returns [StoredBackups]. With ?list=false it does not read the destination.
	StoredBackupsList   = Route{Method: "GET", Path: "/v1/client/volume-backups/{volume}", Needs: ReadVolume, Kind: OnNode, Global: true}
	StoredBackupCreate  = Route{Method: "PUT", Path: "/v1/client/volume-backups/{volume}", Needs: WriteVolume, Kind: OnNode, Global: true}
	StoredBackupRestore = Route{Method: "PUT", Path: "/v1/client/volume-backups/{volume}/restore", Needs: WriteVolume, Kind: OnNode, Global: true} // ?backup names it
)

func storedBackupRoutes() []Route {
	return slices.Concat(backupSettingsRoutes(), backupNodeRoutes(), backupBrowseRoutes(), backupTestRoutes(),
		[]Route{StoredBackupsList, StoredBackupCreate, StoredBackupRestore, VolumeBackupsList, VolumeRecover, VolumeRecoverFrom, VolumeRecoveryRead})
}

// StoredBackups describes a volume's backups in its node's destination.
type StoredBackups struct {
	Destination string    // a directory on the node, or a bucket; "" if none is configured
	Schedule    string    `json:",omitempty"` // for display; "" if the schedule does not cover the volume
	Due         time.Time `json:",omitzero"`  // of the next scheduled backup
	Recipients  []string  `json:",omitempty"` // the age public keys of new backups
	Format      string    `json:",omitempty"` // of new backups, as in DestinationSettings
	Backups     []StoredBackup
	ListError   string   `json:",omitempty"` // why the destination cannot be listed
	Warnings    []string `json:",omitempty"` // why Backups can be incomplete
	// Operation is the latest requested backup or restore since the agent started, or nil.
	Operation *VolumeOperation `json:",omitempty"`
}

// StoredBackup is a file in a destination. Lists have the newest first.
type StoredBackup struct {
	Name      string
	At        time.Time
	Encrypted bool   // with age, so that reading it needs an identity
	Format    string `json:",omitempty"` // as in DestinationSettings; restic encrypts everything
	// Dump is set if it is the output of the action backup-dump. A running task loads it.
	Dump bool `json:",omitempty"`
	// Location is set if the volume's node has not listed the backup. Only RecoverVolume restores it then.
	Location string       `json:",omitempty"`
	Origin   BackupOrigin `json:",omitempty"`
	// Volume is the short ID of the volume that it was made of. Nodes up to 0.4.0 do not set it.
	Volume string `json:",omitempty"`
	// Cluster is the cluster that made it. It is set for restic, and for an archive that was found by name.
	Cluster cluster.ID `json:",omitzero"`
}

// VolumeOperation is a backup or restore that a node runs. It continues if the caller disconnects.
type VolumeOperation struct {
	Restore  bool   // otherwise it is a backup
	Backup   string // the file name
	Started  time.Time
	Finished time.Time     `json:",omitzero"` // zero while it runs
	Bytes    int64         // of the volume's content, so far
	Error    string        `json:",omitempty"`
	Warning  string        `json:",omitempty"` // about files that were not restored, or volumes that were not backed up
	Pause    time.Duration `json:",omitempty"` // how long a finished backup has paused tasks

	ErrorReason cluster.ErrorReason `json:",omitempty"` // read it with Err

	// The remaining fields are set for the restores of RecoverVolume.
	Verifying  bool       `json:",omitempty"` // the backup is being checked, and nothing has changed yet
	VolumeID   cluster.ID `json:",omitzero"`  // the volume, or its replacement once that exists
	JobWarning string     `json:",omitempty"` // for display: what the user must know about the volume's jobs
}

// Err returns the error of an operation on a node of any release, or nil.
func (o *VolumeOperation) Err() error {
	if o.Error == "" {
		return nil
	}
	return cmp.Or(o.ErrorReason, cluster.ResponseReason(nil, o.Error)).Errorf(cluster.CodeInternal, "%s", o.Error)
}

// Running reports whether the operation is in progress. o may be nil.
func (o *VolumeOperation) Running() bool { return o != nil && o.Finished.IsZero() }

// StoredBackupRestoreRequest is the body of StoredBackupRestore.
type StoredBackupRestoreRequest struct {
	Identity string `json:",omitempty"` // the age private keys for an encrypted backup; never stored
	Replace  bool   // allows overwriting the volume's content
}

// StoredBackups lists a volume's backups in its node's destination.
func (c *Client) StoredBackups(ctx context.Context, id cluster.ID) (*StoredBackups, error) {
	out, _, err := read[*StoredBackups](ctx, c, StoredBackupsList.URL(id.String()), Query{})
	return out, explainMissingRoute(err, "stored backups")
}

// VolumeOperation returns the volume's latest requested backup or restore, or nil.
func (c *Client) VolumeOperation(ctx context.Context, id cluster.ID) (*VolumeOperation, error) {
	out, _, err := read[StoredBackups](ctx, c, StoredBackupsList.URL(id.String()), Query{}.with("list", "false"))
	return out.Operation, explainMissingRoute(err, "stored backups")
}

// CreateStoredBackup has the volume's node back it up to its destination. It waits a few seconds for
// the result; if the operation still runs then, poll VolumeOperation.
func (c *Client) CreateStoredBackup(ctx context.Context, id cluster.ID) (*VolumeOperation, error) {
	return c.StartStoredBackup(ctx, id, 0)
}

// StartStoredBackup is like CreateStoredBackup. maxPause overrides that of the volume's policy, unless
// it is 0.
func (c *Client) StartStoredBackup(ctx context.Context, id cluster.ID, maxPause time.Duration) (*VolumeOperation, error) {
	q, out := Query{}, new(VolumeOperation)
	if maxPause != 0 {
		q = q.with("max_pause", maxPause.String())
	}
	_, err := c.Put(ctx, StoredBackupCreate.URL(id.String()), q, nil, out)
	return out, explainMissingRoute(err, "stored backups")
}

// RestoreStoredBackup has the volume's node restore one of the volume's backups. It fails while the
// volume is in use, and waits like CreateStoredBackup.
func (c *Client) RestoreStoredBackup(ctx context.Context, id cluster.ID, backup string, req StoredBackupRestoreRequest) (*VolumeOperation, error) {
	out, err := put[VolumeOperation](ctx, c, StoredBackupRestore.URL(id.String()), Query{}.with("backup", backup), req)
	return out, explainMissingRoute(err, "stored backups")
}

// explainMissingRoute replaces the bare 404 with which an older server or node responds to a route
// that it lacks.
func explainMissingRoute(err error, feature string) error {
	if isMissingRoute(err) {
		return cluster.Errorf(cluster.CodeRejected, "the node or a server runs a version without %s: upgrade it with `cluster upgrade`", feature)
	}
	return err
}

func isMissingRoute(err error) bool { return cluster.ReasonOf(err) == cluster.ErrorUnknownRoute }
