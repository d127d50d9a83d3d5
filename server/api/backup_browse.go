// This file defines the routes that find the backups of deleted volumes, and read files in backups.

package api

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/storage/backupstream"
)

// These routes take the name of a volume in the request's namespace. The volume need not exist any more.
var (
	// BackupVolumesList returns the namespace's [BackupVolume] values.
	BackupVolumesList = Route{Method: "GET", Path: "/v1/backup/volumes", Needs: ReadVolume}
	// DeletedBackupsList returns the [StoredBackups] of the deleted volumes that had the name.
	DeletedBackupsList = Route{Method: "GET", Path: "/v1/backup/deleted/{volume_name}", Needs: ReadVolume}

	// The body of the following is a [BackupReadRequest].

	// BackupFilesList relays NodeArchiveFiles.
	BackupFilesList = Route{Method: "PUT", Path: "/v1/backup/files/{volume_name}", Needs: ReadFS, Kind: Local}
	// BackupExtract relays NodeArchiveExtract.
	BackupExtract = Route{Method: "PUT", Path: "/v1/backup/extract/{volume_name}", Needs: ReadFS, Kind: Local}
	// BackupFileRead returns the content of a regular file. It aborts the response if the backup is damaged.
	BackupFileRead = Route{Method: "PUT", Path: "/v1/backup/file/{volume_name}", Needs: ReadFS, Kind: Local}
)

func backupBrowseRoutes() []Route {
	return []Route{BackupVolumesList, DeletedBackupsList, BackupFilesList, BackupExtract, BackupFileRead}
}

// BackupVolume is an existing volume, or a deleted one that had backups.
type BackupVolume struct {
	Name     string
	ID       cluster.ID
	Projects []string              `json:",omitempty"` // those that created or use it
	Deleted  time.Time             `json:",omitzero"`
	Backup   *cluster.VolumeBackup `json:",omitempty"`

	// The remaining fields are for creating a volume like it.
	Class        string                     `json:",omitempty"` // "" for a registered share
	NodeID       cluster.ID                 `json:",omitzero"`  // zero if it is shared, or its node is not running
	Capabilities []cluster.VolumeCapability `json:",omitempty"`
}

// BackupOrigin tells which volume a backup was made of. It is "" for an existing volume and its predecessors.
type BackupOrigin string

// The origins of the backups in DeletedBackupsList.
const (
	OriginDeleted BackupOrigin = "deleted" // a deleted volume of this cluster and namespace
	// OriginUnconfirmed is a backup with the volume's name that does not show that this cluster made it. Only
	// operators get these.
	OriginUnconfirmed BackupOrigin = "unconfirmed"
)

// BackupReadRequest selects a path in a backup.
type BackupReadRequest struct {
	Backup   string        // a name from VolumeBackupsList or DeletedBackupsList
	Path     filetree.Name `json:",omitempty"` // percent-encoded in JSON; "" is the top directory
	Identity string        `json:",omitempty"` // the age private keys for an encrypted backup; never stored
}

const featureBackupFiles = "reading files in backups"

// BackupVolumes lists a namespace's volumes by name, and then its deleted ones, newest first. Servers up to
// 0.4.0 return none.
func (c *Client) BackupVolumes(ctx context.Context, namespace string) ([]BackupVolume, error) {
	out, _, err := read[[]BackupVolume](ctx, c, BackupVolumesList.Path, Query{Namespace: namespace})
	if isMissingRoute(err) {
		return nil, nil
	}
	return out, err
}

// DeletedBackups lists the backups of the deleted volumes that had the name. Servers up to 0.4.0 return none.
func (c *Client) DeletedBackups(ctx context.Context, namespace, name string) (StoredBackups, error) {
	out, _, err := read[StoredBackups](ctx, c, DeletedBackupsList.URL(name), Query{Namespace: namespace})
	if isMissingRoute(err) {
		return out, nil
	}
	return out, err
}

// BackupFiles lists a directory in a backup of the named volume, or one other file. progress, which may be
// nil, is called with the bytes of the backup that have been read.
func (c *Client) BackupFiles(ctx context.Context, namespace, volume string, req BackupReadRequest,
	progress func(int64)) (files []filetree.File, _ error) {
	body, err := c.openBackup(ctx, BackupFilesList.URL(volume), namespace, req)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	text, err := io.ReadAll(backupstream.NewReader(body, progress))
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(text, &files)
	return files, err
}

// ExtractBackup returns the response of BackupExtract. The caller closes it.
func (c *Client) ExtractBackup(ctx context.Context, namespace, volume string, req BackupReadRequest) (io.ReadCloser, error) {
	return c.openBackup(ctx, BackupExtract.URL(volume), namespace, req)
}

func (c *Client) openBackup(ctx context.Context, path, namespace string, req BackupReadRequest) (io.ReadCloser, error) {
	body, err := json.Marshal(req)
	if err != nil {
		return nil, err
	}
	resp, err := c.send(ctx, http.MethodPut, path, Query{Namespace: namespace}, bytes.NewReader(body))
	if err != nil {
		return nil, explainMissingRoute(err, featureBackupFiles)
	}
	return resp.Body, nil
}
