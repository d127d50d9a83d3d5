// This file reads backups for test restores, without keeping their files.

package autobackup

import (
	"context"
	"encoding/json"
	"io"
	"net/http"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/internal/storage/backupstream"
	"github.com/cluster/cluster/internal/storage/testrestore"
	"github.com/cluster/cluster/server/api"
)

func serveSample(ctx context.Context, w http.ResponseWriter, at backupReader, req api.ArchiveRequest) error {
	backupstream.Send(w, func(to io.Writer, progress func(int64)) (string, error) {
		sample, err := at.sample(ctx, req, progress)
		if err != nil {
			return "", err
		}
		return "", json.NewEncoder(to).Encode(sample)
	})
	return nil
}

// sample reads all of the archive, because it has one checksum and no index.
func (r archiveReader) sample(ctx context.Context, req api.ArchiveRequest, progress func(int64)) (s testrestore.Sample, err error) {
	from, err := r.open(ctx, req, progress)
	if err != nil {
		return s, err
	}
	defer from.Close()
	sum, err := volume.Verify(ctx, from)
	if err == nil {
		_, err = io.Copy(io.Discard, from) // the compressed file's checksum comes last
	}
	const blockSize = 4096
	return testrestore.Sample{Whole: true, Files: sum.Files, ReadFiles: sum.Files, ReadBytes: sum.Bytes,
		Space: sum.Bytes + blockSize*int64(sum.Files)}, err
}

func (r resticReader) sample(ctx context.Context, req api.ArchiveRequest, progress func(int64)) (testrestore.Sample, error) {
	b, err := r.find(ctx, req)
	if err != nil {
		return testrestore.Sample{}, err
	}
	return b.repository.Sample(ctx, b.snapshot.ID, progress)
}
