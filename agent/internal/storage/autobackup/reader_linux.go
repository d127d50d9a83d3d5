// This file hides the format of a destination from the code that reads its backups.

package autobackup

import (
	"context"
	"io"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/storage/testrestore"
	"github.com/cluster/cluster/server/api"
)

// backupReader reads the backups in one destination. It gives access only to the backups of the request's
// volume. progress takes the number of bytes read so far; the leader ends a restore in which that number
// stands still for 15 minutes.
type backupReader interface {
	// history lists the volume's backups, newest first. With ByName, a format that cannot search by name
	// returns none.
	history(ctx context.Context, req api.ArchiveRequest) ([]api.StoredBackup, error)
	// open opens the whole backup as a stream for volume.Read.
	open(ctx context.Context, req api.ArchiveRequest, progress func(int64)) (io.ReadCloser, error)
	// files lists the request's path, like volume.ListBackup.
	files(ctx context.Context, req api.ArchiveRequest, progress func(int64)) ([]filetree.File, error)
	// extract writes the request's path as a tar archive, like volume.ExtractPath.
	extract(ctx context.Context, req api.ArchiveRequest, to io.Writer, progress func(int64)) (warning string, err error)
	// sample reads and verifies the backup or a part of it, and needs little disk space.
	sample(ctx context.Context, req api.ArchiveRequest, progress func(int64)) (testrestore.Sample, error)
	Close()
}

// openReader returns the reader for a destination's format. nil selects the node's backup block. It makes
// no requests.
func openReader(d *api.DestinationConfig, block config.VolumeBackup, r *Restic) (backupReader, error) {
	if d.IsRestic() {
		return resticReader{r, *d}, nil
	}
	at, err := openArchive(d, block)
	if err != nil {
		return nil, err
	}
	return archiveReader{at}, nil
}

func openArchive(d *api.DestinationConfig, block config.VolumeBackup) (*archive.Archive, error) {
	if d == nil {
		return openBlock(block)
	}
	if err := archive.Recipients(d.Recipients).Check(); err != nil {
		return nil, err
	}
	return archive.Open(d.Location, d.Setting)
}

// reader opens the plan's destination for reading.
func (p volumePlan) reader(r *Restic) (backupReader, error) {
	switch {
	case p.err != "":
		return nil, cluster.Errorf(cluster.CodeRejected, "%s", p.err)
	case p.block != nil:
		return openReader(nil, *p.block, r)
	}
	return openReader(&p.destination, config.VolumeBackup{}, r)
}

func errNoSuchBackup(req api.ArchiveRequest) error {
	return cluster.Errorf(cluster.CodeNotFound, "volume %q has no stored backup %.200q: "+
		"`cluster backup list` lists them", req.Volume.Name, req.Backup)
}
