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

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// verifyProgressInterval is the time between progress reports while a backup is verified.
const verifyProgressInterval = 500 * time.Millisecond

// RegisterArchives adds the routes that access a destination to mux. They need neither the volume nor
// a working data directory. The caller is responsible for authorization.
func RegisterArchives(mux *http.ServeMux, block config.VolumeBackup) {
	type serveFunc func(context.Context, http.ResponseWriter, *archive.Archive, api.ArchiveRequest) error
	for route, serve := range map[api.Route]serveFunc{api.NodeArchiveTest: serveTest, api.NodeArchiveList: serveHistory,
		api.NodeArchiveVerify: serveVerify, api.NodeArchiveRead: serveContent} {
		mux.HandleFunc(route.Method+" "+route.Path, func(w http.ResponseWriter, r *http.Request) {
			at, req, err := openRequested(r, block)
			if err == nil {
				defer at.Close()
				err = serve(r.Context(), w, at, req)
			}
			if err != nil {
				web.WriteError(w, err)
			}
		})
	}
}

func openRequested(r *http.Request, block config.VolumeBackup) (at *archive.Archive, req api.ArchiveRequest, err error) {
	if json.NewDecoder(io.LimitReader(r.Body, api.MaxBody)).Decode(&req) != nil { // the error may quote a secret
		return nil, req, cluster.Errorf(cluster.CodeInvalid, "read request: it is malformed or too large")
	}
	if d := req.Destination; d == nil {
		at, err = openBlock(block)
	} else if err = archive.Recipients(d.Recipients).Check(); err == nil {
		at, err = archive.Open(d.Location, d.Setting)
	}
	return at, req, err
}

// serveTest checks each permission that backups and their retention need.
func serveTest(ctx context.Context, _ http.ResponseWriter, at *archive.Archive, _ api.ArchiveRequest) (err error) {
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

func serveHistory(ctx context.Context, w http.ResponseWriter, at *archive.Archive, req api.ArchiveRequest) error {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	history, err := listHistory(ctx, at, req.Volume, req.Epoch)
	if err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(describeBackups(history))
}

func serveContent(ctx context.Context, w http.ResponseWriter, at *archive.Archive, req api.ArchiveRequest) error {
	from, err := openBackup(ctx, at, req)
	if err != nil {
		return err
	}
	defer from.Close()
	if _, err := io.Copy(w, from); err != nil {
		panic(http.ErrAbortHandler) // the status has been sent
	}
	return nil
}

func serveVerify(ctx context.Context, w http.ResponseWriter, at *archive.Archive, req api.ArchiveRequest) error {
	from, err := openBackup(ctx, at, req)
	if err != nil {
		return err
	}
	defer from.Close()
	progress := &progressReporter{to: w}
	if _, err = volume.Verify(ctx, io.TeeReader(from, progress)); err == nil {
		_, err = io.Copy(io.Discard, from) // the compressed file's checksum comes last
	}
	result := api.VolumeOperation{Finished: time.Now(), Bytes: progress.total}
	if err != nil {
		result.Error = fmt.Sprintf("verify backup %s: %v", at.Location(req.Backup), err)
	}
	return json.NewEncoder(w).Encode(result)
}

// progressReporter counts the bytes that are written to it, and regularly sends their number.
type progressReporter struct {
	to    http.ResponseWriter
	total int64
	sent  time.Time
}

func (r *progressReporter) Write(p []byte) (int, error) {
	if r.total += int64(len(p)); time.Since(r.sent) < verifyProgressInterval {
		return len(p), nil
	}
	r.sent = time.Now()
	err := json.NewEncoder(r.to).Encode(api.VolumeOperation{Bytes: r.total})
	return len(p), cmp.Or(err, http.NewResponseController(r.to).Flush())
}
