// This file serves the routes by which the leader tests destinations and reads backups.

package autobackup

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/backupstream"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// verifyProgressInterval is the time between progress reports while a backup is verified.
const verifyProgressInterval = 500 * time.Millisecond

// RegisterArchives adds the routes that access a destination to mux. They do not need the volume, and
// only restic needs a working data directory. The caller is responsible for authorization.
func RegisterArchives(mux *http.ServeMux, block config.VolumeBackup, restic *Restic) {
	handle := func(route api.Route, serve func(context.Context, http.ResponseWriter, api.ArchiveRequest) error) {
		mux.HandleFunc(route.Method+" "+route.Path, func(w http.ResponseWriter, r *http.Request) {
			var req api.ArchiveRequest
			if json.NewDecoder(io.LimitReader(r.Body, api.MaxBody)).Decode(&req) != nil { // the error may quote a secret
				web.WriteError(w, cluster.Errorf(cluster.CodeInvalid, "read request: it is malformed or too large"))
			} else if err := serve(r.Context(), w, req); err != nil {
				web.WriteError(w, err)
			}
		})
	}
	handle(api.NodeArchiveTest, func(ctx context.Context, _ http.ResponseWriter, req api.ArchiveRequest) error {
		if req.Destination.IsRestic() {
			return restic.test(ctx, *req.Destination)
		}
		return testDestination(ctx, req.Destination, block)
	})
	handle(api.NodeResticVolumes, func(ctx context.Context, w http.ResponseWriter, req api.ArchiveRequest) error {
		if !req.Destination.IsRestic() {
			return cluster.Errorf(cluster.CodeInvalid, "read request: it has no restic destination")
		}
		ctx, cancel := context.WithTimeout(ctx, listTimeoutOf(req.Destination))
		defer cancel()
		found, err := restic.repository(*req.Destination, req.Volume, cluster.ID{}).FindVolumes(ctx, req.Volume.Namespace, req.Volume.Name)
		if err != nil {
			return err
		}
		return json.NewEncoder(w).Encode(found)
	})
	type readFunc func(context.Context, http.ResponseWriter, backupReader, api.ArchiveRequest) error
	for route, serve := range map[api.Route]readFunc{
		api.NodeArchiveList: serveHistory, api.NodeArchiveFind: serveHistory, api.NodeArchiveVerify: serveVerify,
		api.NodeArchiveRead: serveContent, api.NodeArchiveFiles: serveFiles, api.NodeArchiveExtract: serveExtract,
		api.NodeArchiveSample: serveSample,
	} {
		handle(route, func(ctx context.Context, w http.ResponseWriter, req api.ArchiveRequest) error {
			at, err := openReader(req.Destination, block, restic)
			if err != nil {
				return err
			}
			defer at.Close()
			req.Path = cmp.Or(req.Path, ".")
			return serve(ctx, w, at, req)
		})
	}
}

// testDestination checks each permission that backups and their retention need.
func testDestination(ctx context.Context, d *api.DestinationConfig, block config.VolumeBackup) error {
	at, err := openArchive(d, block)
	if err != nil {
		return err
	}
	defer at.Close()
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	if _, err := at.Names(ctx); err != nil {
		return err
	}
	name := ".cluster-test-" + rand.Text()
	if err := at.WriteFile(ctx, name, []byte(name)); err != nil {
		return err
	}
	return at.Remove(ctx, name)
}

func serveHistory(ctx context.Context, w http.ResponseWriter, at backupReader, req api.ArchiveRequest) error {
	ctx, cancel := context.WithTimeout(ctx, listTimeoutOf(req.Destination))
	defer cancel()
	history, err := at.history(ctx, req)
	if err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(history)
}

func serveFiles(ctx context.Context, w http.ResponseWriter, at backupReader, req api.ArchiveRequest) error {
	backupstream.Send(w, func(to io.Writer, progress func(int64)) (string, error) {
		files, err := at.files(ctx, req, progress)
		if err != nil {
			return "", err
		}
		return "", json.NewEncoder(to).Encode(files)
	})
	return nil
}

func serveExtract(ctx context.Context, w http.ResponseWriter, at backupReader, req api.ArchiveRequest) error {
	backupstream.Send(w, func(to io.Writer, progress func(int64)) (string, error) {
		return at.extract(ctx, req, to, progress)
	})
	return nil
}

func serveContent(ctx context.Context, w http.ResponseWriter, at backupReader, req api.ArchiveRequest) error {
	if req.Destination.IsRestic() {
		backupstream.Send(w, func(to io.Writer, progress func(int64)) (string, error) {
			from, err := at.open(ctx, req, progress)
			if err == nil {
				defer from.Close()
				_, err = io.Copy(to, from)
			}
			return "", err
		})
		return nil
	}
	from, err := at.open(ctx, req, func(int64) {})
	if err != nil {
		return err
	}
	defer from.Close()
	if _, err := io.Copy(w, from); err != nil {
		panic(http.ErrAbortHandler) // the status has been sent
	}
	return nil
}

func serveVerify(ctx context.Context, w http.ResponseWriter, at backupReader, req api.ArchiveRequest) error {
	progress := &progressReporter{to: w}
	from, err := at.open(ctx, req, progress.report)
	if err != nil && progress.sent.IsZero() {
		return err
	}
	if err == nil {
		defer from.Close()
		_, err = volume.Verify(ctx, from)
	}
	if err == nil {
		_, err = io.Copy(io.Discard, from) // the compressed file's checksum comes last
	}
	result := api.VolumeOperation{Finished: time.Now(), Bytes: progress.total}
	if err != nil {
		result.Error = fmt.Sprintf("verify backup %s: %v", req.Backup, err)
	}
	return json.NewEncoder(w).Encode(result)
}

// progressReporter regularly sends the number of bytes that have been read.
type progressReporter struct {
	to    http.ResponseWriter
	total int64
	sent  time.Time
}

// report ignores errors, because the request's context ends if the receiver is gone.
func (r *progressReporter) report(total int64) {
	r.total = total
	if time.Since(r.sent) >= verifyProgressInterval {
		r.sent = time.Now()
		_ = json.NewEncoder(r.to).Encode(api.VolumeOperation{Bytes: total})
		_ = http.NewResponseController(r.to).Flush()
	}
}
