// This file implements the routes that save and restore snapshots.

package web

import (
	"context"
	"encoding/base64"
	"io"
	"net/http"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
	"github.com/cluster/cluster/server/state"
)

// backupServer saves and restores snapshots. A backend may implement it.
type backupServer interface {
	Backup(sn *state.Snapshot, version, passphrase string) ([]byte, error)
	RestoreArchive(ctx context.Context, request string, archive *backup.Archive, passphrase string) error
	RestoreArchiveKey(ctx context.Context, archive *backup.Archive, passphrase string) error
	RecordBackup(context.Context, api.KeptBackup) error
}

var _ backupServer = (*server.Server)(nil)

// noBackupServer rejects every call. It stands in on agents that are not servers.
type noBackupServer struct{}

func (noBackupServer) Backup(*state.Snapshot, string, string) ([]byte, error) {
	return nil, errNoServer
}
func (noBackupServer) RestoreArchive(context.Context, string, *backup.Archive, string) error {
	return errNoServer
}
func (noBackupServer) RestoreArchiveKey(context.Context, *backup.Archive, string) error {
	return errNoServer
}
func (noBackupServer) RecordBackup(context.Context, api.KeptBackup) error { return errNoServer }

func (h *apiHandler) backupEndpoints() map[api.Route]endpoint {
	b, ok := h.Core.(backupServer)
	if !ok {
		b = noBackupServer{}
	}
	note := func(r *request) (writeResult, error) {
		var kept api.KeptBackup
		if err := r.decode("backup", &kept); err != nil {
			return writeResult{}, err
		}
		return writeResult{}, b.RecordBackup(r.Context(), api.KeptBackup{At: kept.At, Index: kept.Index})
	}
	return map[api.Route]endpoint{
		api.SnapshotNote:    {write: note, unaudited: true},
		api.SnapshotNoteOwn: {write: note},
		api.SnapshotKept: {read: func(_ *request, sn *state.Snapshot) (readResult, error) {
			kept, err := server.NewestBackup(sn)
			if kept == nil { // dev mode needs no backup
				dev, _ := h.Self().Config["DevMode"].(bool)
				kept = &api.KeptBackup{Needed: !dev}
			}
			return staticResult(kept, state.TableKey(state.Meta)), err
		}},
		api.SnapshotSave: {read: func(r *request, sn *state.Snapshot) (readResult, error) {
			passphrase, err := r.passphrase()
			return readResult{nil, func(api.Meta) (any, error) {
				text, err := b.Backup(sn, h.Version, passphrase)
				return fileBody(text), err
			}}, err
		}},
		api.SnapshotRestore: {audit: "restore backup", write: func(r *request) (writeResult, error) {
			passphrase, archive, err := r.readBackup()
			if err != nil {
				return writeResult{}, err
			}
			before := h.Core.Snapshot()
			if err = b.RestoreArchive(r.Context(), r.requestID(), archive, passphrase); err == nil {
				h.storage.volumes.DropSuperseded(acl.WithAuditEntry(r.Context(), nil), before)
			}
			return writeResult{index: h.Core.Snapshot().Index()}, err
		}},
		api.SnapshotKey: {audit: "restore the authority's key", write: func(r *request) (writeResult, error) {
			passphrase, archive, err := r.readBackup()
			if err != nil {
				return writeResult{}, err
			}
			return writeResult{index: h.Core.Snapshot().Index()}, b.RestoreArchiveKey(r.Context(), archive, passphrase)
		}},
	}
}

// spoolBackup receives the request's body without holding a large one in memory. The function it
// returns rewinds the body. The caller closes r.upload.
func (r *request) spoolBackup() (rewind func(), err error) {
	if r.ContentLength > api.MaxBackup {
		return nil, r.bodyTooLarge("backup", api.MaxBackup)
	}
	if r.upload, err = backup.Spool(r.Body, api.MaxBackup); err != nil {
		io.CopyN(io.Discard, r.Body, maxDrainBytes)
		return nil, err
	}
	r.clearBodyDeadline()
	r.Request = r.Clone(r.Context())
	r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(r.upload.Reader()), nil }
	return func() {
		if r.ContentLength != 0 {
			r.Body = io.NopCloser(r.upload.Reader())
		}
	}, nil
}

// readBackup returns the backup that spoolBackup received, and its passphrase.
func (r *request) readBackup() (passphrase string, archive *backup.Archive, err error) {
	if passphrase, err = r.passphrase(); err != nil {
		return "", nil, err
	}
	file := r.upload.Reader()
	if file.Size() == 0 {
		return "", nil, cluster.Errorf(cluster.CodeInvalid, "Request body is empty")
	}
	archive, err = backup.ReadSection(file)
	return passphrase, archive, err
}

// passphrase returns the backup passphrase from the request's header, or "".
func (r *request) passphrase() (string, error) {
	text, err := base64.StdEncoding.DecodeString(r.Header.Get(api.HeaderPassphrase))
	if err != nil {
		return "", cluster.Errorf(cluster.CodeInvalid, "read header %s: expected standard base64", api.HeaderPassphrase)
	}
	return string(text), nil
}

// fileBody is a response value that is sent as a file instead of JSON.
type fileBody []byte

// fileChunkSize is how much of a file the caller must read within writeTimeout.
const fileChunkSize = 1 << 20

// writeFile sends the file unchanged, with its checksum in a header.
func (w *responseWriter) writeFile(f fileBody) {
	w.Header().Set("Content-Type", "application/gzip")
	w.Header().Set("Content-Length", strconv.Itoa(len(f)))
	w.Header().Set(api.HeaderDigest, api.Digest(f))
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(http.StatusOK)
	for len(f) > 0 {
		n, err := w.Write(f[:min(len(f), fileChunkSize)])
		if err != nil {
			return // the caller has disconnected
		}
		f = f[n:]
	}
}
