// This file reads the backups in a destination of archives.

package autobackup

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/server/api"
)

// maxNamesakes limits the volumes whose origin a search by name reads. Older ones count as unrecorded.
const maxNamesakes = 32

// archiveReader implements backupReader. An archive has no index, so every method but history reads all
// of it.
type archiveReader struct{ *archive.Archive }

// candidates returns the backups whose file names fit the request, oldest first.
func (r archiveReader) candidates(ctx context.Context, req api.ArchiveRequest) ([]archive.Backup, error) {
	if req.ByName {
		return r.List(ctx, func(b archive.Backup) bool { return b.Volume == req.Volume.Name })
	}
	return listHistory(ctx, r.Archive, req.Volume, req.Epoch)
}

func (r archiveReader) history(ctx context.Context, req api.ArchiveRequest) ([]api.StoredBackup, error) {
	all, err := r.candidates(ctx, req)
	stored, origins := []api.StoredBackup{}, map[string]volume.Info{} // by short ID
	for _, b := range slices.Backward(all) {
		if _, known := origins[b.ID]; req.ByName && !known && len(origins) < maxNamesakes {
			origins[b.ID] = r.originOf(ctx, b)
		}
		if !req.ByName || checkOrigin(req, b, origins[b.ID]) == nil {
			stored = append(stored, api.StoredBackup{Name: b.Name, At: b.At, Encrypted: strings.HasSuffix(b.Name, archive.EncryptedSuffix),
				Dump: b.Dump, Volume: b.ID, Cluster: origins[b.ID].Cluster})
		}
	}
	return stored, err
}

// originOf returns the zero Info for a backup that is encrypted or unreadable.
func (r archiveReader) originOf(ctx context.Context, b archive.Backup) volume.Info {
	from, info, err := r.openWithInfo(ctx, b.Name, archive.Identities{})
	if err == nil {
		from.Close()
	}
	return info
}

func (r archiveReader) openWithInfo(ctx context.Context, name string, ids archive.Identities) (io.ReadCloser, volume.Info, error) {
	from, err := r.ReadEncrypted(ctx, name, ids)
	if err != nil {
		return nil, volume.Info{}, err
	}
	content := bufio.NewReader(from)
	start, err := content.Peek(volume.InfoSize)
	if err != nil && err != io.EOF {
		from.Close()
		return nil, volume.Info{}, fmt.Errorf("read backup %s: %w", r.Location(name), err)
	}
	return readCloser{content, from}, volume.ParseInfo(start), nil
}

type readCloser struct {
	io.Reader
	io.Closer
}

func (r archiveReader) openChecked(ctx context.Context, req api.ArchiveRequest) (io.ReadCloser, error) {
	var ids archive.Identities
	if req.Identity != "" {
		if err := ids.Add([]byte(req.Identity), nil); err != nil {
			return nil, fmt.Errorf("read identity: %w", err)
		}
	}
	all, err := r.candidates(ctx, req)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(b archive.Backup) bool { return b.Name == req.Backup })
	if i < 0 {
		return nil, errNoSuchBackup(req)
	}
	from, info, err := r.openWithInfo(ctx, req.Backup, ids)
	if err != nil {
		return nil, err
	}
	if err := checkOrigin(req, all[i], info); err != nil {
		from.Close()
		return nil, err
	}
	return from, nil
}

func (r archiveReader) open(ctx context.Context, req api.ArchiveRequest, progress func(int64)) (io.ReadCloser, error) {
	return r.openCounted(ctx, req, &byteCounter{report: progress})
}

// openCounted is openChecked, and copies what is read to counter.
func (r archiveReader) openCounted(ctx context.Context, req api.ArchiveRequest, counter *byteCounter) (io.ReadCloser, error) {
	from, err := r.openChecked(ctx, req)
	if err != nil {
		return nil, err
	}
	return readCloser{io.TeeReader(from, counter), from}, nil
}

func (r archiveReader) files(ctx context.Context, req api.ArchiveRequest, progress func(int64)) ([]filetree.File, error) {
	from, err := r.open(ctx, req, progress)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	return volume.ListBackup(ctx, from, req.Path)
}

func (r archiveReader) extract(ctx context.Context, req api.ArchiveRequest, to io.Writer, progress func(int64)) (string, error) {
	counter := &byteCounter{report: progress}
	return volume.ExtractPath(ctx, to, func() (io.ReadCloser, error) { return r.openCounted(ctx, req, counter) }, req.Path)
}

// byteCounter reports the number of bytes that have been written to it.
type byteCounter struct {
	total  int64
	report func(int64)
}

func (c *byteCounter) Write(p []byte) (int, error) {
	c.total += int64(len(p))
	c.report(c.total)
	return len(p), nil
}
