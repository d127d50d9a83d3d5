// This file reads the backups in a restic destination.

package autobackup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/internal/storage/restic"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// resticReader implements backupReader. Content is first restored into a temporary directory.
type resticReader struct {
	*Restic
	destination api.DestinationConfig
}

// storedSnapshot is a backup in one of a volume's repositories.
type storedSnapshot struct {
	archive.Backup
	repository *restic.Repository
	snapshot   restic.Snapshot
}

// Close implements backupReader.
func (resticReader) Close() {}

// list returns the backups that can be restored into the request's volume, newest first. With a backup's
// name, it reads only the repository that can have that.
func (r resticReader) list(ctx context.Context, req api.ArchiveRequest) ([]storedSnapshot, error) {
	v := req.Volume
	ids, markers := []cluster.ID{v.ID}, []string{}
	for _, p := range v.History().Predecessors {
		ids = append(ids, p.ID)
	}
	for _, replacement := range req.Replacements {
		ids = append(ids, replacement.ID)
		for _, id := range replacement.Replaces {
			markers = append(markers, markerName(v.Name, replacement.ID.Short(), id.Short()))
		}
	}
	found, errs := make([][]storedSnapshot, len(ids)), make([]error, len(ids))
	var listings errgroup.Group
	listings.SetLimit(4)
	for i, id := range ids {
		if req.ByName || req.Backup != "" && !strings.HasPrefix(req.Backup, v.Name+"-"+id.Short()+"-") {
			continue
		}
		listings.Go(func() error {
			repository := r.repository(r.destination, v, id)
			l, err := repository.List(ctx)
			for _, s := range restic.Backups(l.Snapshots) {
				found[i] = append(found[i], storedSnapshot{describeSnapshot(v.Name, id, s), repository, s})
			}
			errs[i] = err
			return nil
		})
	}
	_ = listings.Wait()
	var named []archive.Backup
	byName := map[string]storedSnapshot{}
	for _, b := range slices.Concat(found...) {
		named, byName[b.Name] = append(named, b.Backup), b
	}
	var all []storedSnapshot
	for _, b := range selectHistory(named, markers, v, req.Epoch) {
		all = append(all, byName[b.Name])
	}
	if len(all) == 0 {
		return nil, cmp.Or(errs...)
	}
	lists.Sort(all, func(a, b storedSnapshot) int { return b.At.Compare(a.At) })
	// A damaged predecessor must not hide the later backups.
	return all, cmp.Or(append(errs[len(ids)-len(req.Replacements):], errs[0])...)
}

func (r resticReader) history(ctx context.Context, req api.ArchiveRequest) ([]api.StoredBackup, error) {
	all, err := r.list(ctx, req)
	stored := []api.StoredBackup{}
	for _, b := range all {
		stored = append(stored, api.StoredBackup{Name: b.Name, At: b.At, Format: api.FormatRestic, Dump: b.Dump,
			Volume: b.ID, Cluster: b.snapshot.Cluster()})
	}
	return stored, err
}

func (r resticReader) find(ctx context.Context, req api.ArchiveRequest) (storedSnapshot, error) {
	all, err := r.list(ctx, req)
	i := slices.IndexFunc(all, func(b storedSnapshot) bool { return b.Name == req.Backup })
	switch {
	case err != nil:
		return storedSnapshot{}, err
	case i < 0:
		return storedSnapshot{}, errNoSuchBackup(req)
	}
	// The repository's name and password are those of this namespace.
	return all[i], checkOrigin(req, all[i].Backup, volume.InfoOf(req.Volume, all[i].snapshot.Cluster()))
}

func (r resticReader) files(ctx context.Context, req api.ArchiveRequest, _ func(int64)) ([]filetree.File, error) {
	b, err := r.find(ctx, req)
	if err != nil {
		return nil, err
	}
	files, err := b.repository.Files(ctx, b.snapshot.ID, req.Path)
	if errors.Is(err, fs.ErrNotExist) {
		err = volume.NoSuchPath(req.Path)
	}
	return files, err
}

func (r resticReader) restore(ctx context.Context, req api.ArchiveRequest, name filetree.Name,
	progress func(int64)) (_ restic.Restored, info volume.Info, err error) {
	b, err := r.find(ctx, req)
	if err != nil {
		return restic.Restored{}, info, err
	}
	info = volume.InfoOf(req.Volume, b.snapshot.Cluster())
	info.Dump = b.Dump
	restored, err := b.repository.Restore(ctx, b.snapshot.ID, name, progress)
	if errors.Is(err, fs.ErrNotExist) {
		err = volume.NoSuchPath(name)
	}
	return restored, info, err
}

func (r resticReader) open(ctx context.Context, req api.ArchiveRequest, progress func(int64)) (io.ReadCloser, error) {
	restored, info, err := r.restore(ctx, req, ".", progress)
	if err != nil {
		return nil, err
	}
	from := streamTree(ctx, volume.Tree{Dir: restored.Dir(), Info: info, Consume: true})
	return readCloser{io.TeeReader(from, &byteCounter{report: progress}),
		closerFunc(func() error { return errors.Join(from.Close(), restored.Close()) })}, nil
}

func (r resticReader) extract(ctx context.Context, req api.ArchiveRequest, to io.Writer, progress func(int64)) (string, error) {
	restored, _, err := r.restore(ctx, req, req.Path, progress)
	if err != nil {
		return "", err
	}
	defer restored.Close()
	open := func() (io.ReadCloser, error) { return streamTree(ctx, volume.Tree{Dir: restored.Dir()}), nil }
	return volume.ExtractPath(ctx, to, open, req.Path)
}

// streamTree returns the tree's backup stream. Close waits until the tree is no longer read.
func streamTree(ctx context.Context, tree volume.Tree) io.ReadCloser {
	from, to := io.Pipe()
	var writer sync.WaitGroup
	writer.Go(func() {
		_, err := tree.Write(ctx, to)
		to.CloseWithError(err)
	})
	return readCloser{from, closerFunc(func() error {
		defer writer.Wait()
		return from.Close()
	})}
}

type closerFunc func() error

// Close implements io.Closer.
func (f closerFunc) Close() error { return f() }
