// This file implements the routes that find the backups of deleted volumes, and read files in backups.

package web

import (
	"io"
	"net/http"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/backupstream"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
)

func (h *storageHandler) backupBrowseEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.BackupVolumesList:  {read: h.listBackupVolumes},
		api.DeletedBackupsList: {read: h.listDeletedBackups},
		api.BackupFilesList:    {raw: h.readBackup(api.NodeArchiveFiles, relayFrames), unaudited: true},
		api.BackupExtract:      {raw: h.readBackup(api.NodeArchiveExtract, relayFrames), unaudited: true},
		api.BackupFileRead:     {raw: h.readBackup(api.NodeArchiveExtract, sendBackupFile), unaudited: true},
	}
}

var errBackupNamespace = cluster.Errorf(cluster.CodeInvalid, "find backups: specify one namespace")

// backupSearch returns the search for a volume name. The caller has authorized the namespace.
func (h *storageHandler) backupSearch(r *request, namespace, name string) (volumes.Search, error) {
	if namespace == cluster.AllNamespaces || namespace == "" {
		return volumes.Search{}, errBackupNamespace
	}
	_, denial := h.operatorSealer(r, backupSettingsNoun)
	return volumes.Search{Namespace: namespace, Name: name, Client: h.archiveClient(r),
		Operator: denial == nil && r.authorizer.May(api.WriteOperator, acl.Resource{})}, nil
}

func (h *storageHandler) listBackupVolumes(r *request, sn *state.Snapshot) (readResult, error) {
	if r.namespace == cluster.AllNamespaces {
		return readResult{}, errBackupNamespace
	}
	return staticResult(volumes.BackupVolumes(sn, h.variables.keys.Open, r.namespace), state.TableKey(state.Volumes), backups.DeletedKey()), nil
}

func (h *storageHandler) listDeletedBackups(r *request, sn *state.Snapshot) (readResult, error) {
	search, err := h.backupSearch(r, r.namespace, r.arg)
	return readResult{[]state.Key{backups.DeletedKey()}, func(api.Meta) (any, error) { return search.Deleted(r.Context(), sn), nil }}, err
}

// readBackup returns a handler that calls a node's route for a path in a backup, and sends its response.
func (h *storageHandler) readBackup(route api.Route, send func(http.ResponseWriter, io.Reader) error) func(*request, http.ResponseWriter) error {
	return func(r *request, w http.ResponseWriter) error {
		var req api.BackupReadRequest
		if r.decode("request", &req) != nil { // the decoder's error may quote the identity
			return cluster.Errorf(cluster.CodeInvalid, `read request: expected {"Backup": "…", "Path": "dir/file", "Identity": "…"}`)
		}
		search, err := h.backupSearch(r, r.namespace, r.arg)
		if err != nil {
			return err
		}
		response := w.(*responseWriter)
		response.untimed.Store(true) // the reader may be a pipe to another program
		body, err := search.Open(r.Context(), h.Core.Snapshot(), route, req)
		if err != nil {
			return err
		}
		defer body.Close()
		w.Header().Set("Content-Type", "application/octet-stream")
		if err = send(w, body); err != nil && response.status != 0 {
			panic(http.ErrAbortHandler) // a partial response must not look complete
		}
		return err
	}
}

// relayFrames flushes after each write, so that progress arrives at once.
func relayFrames(w http.ResponseWriter, from io.Reader) error {
	buffer := make([]byte, 64<<10)
	for {
		n, readErr := from.Read(buffer)
		if _, err := w.Write(buffer[:n]); err != nil {
			return err
		}
		if readErr == io.EOF {
			return nil
		} else if readErr != nil {
			return readErr
		}
		_ = http.NewResponseController(w).Flush() // the next write fails too
	}
}

func sendBackupFile(w http.ResponseWriter, from io.Reader) error {
	if err := backupstream.NewReader(from, nil).CopyFile(w); err != nil {
		return err
	}
	_, err := w.Write(nil) // an empty file also starts the response
	return err
}
