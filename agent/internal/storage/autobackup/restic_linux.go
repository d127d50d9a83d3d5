// This file has what reading and writing restic destinations share.

package autobackup

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/internal/storage/restic"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/bootid"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/server/api"
)

// Restic is a node's means to use restic destinations. It is safe for concurrent use.
type Restic struct {
	program restic.Program
	dir     restic.WorkDir
}

// OpenRestic removes the temporary files of an earlier agent. restic need not be installed.
func OpenRestic(volumesDir string, logger *slog.Logger) *Restic {
	r := &Restic{dir: restic.WorkDir(filepath.Join(volumesDir, ".restic"))}
	if err := r.dir.RemoveTemporary(); err != nil {
		logger.Warn("cannot remove temporary files of restic; they keep their disk space", "err", err)
	}
	return r
}

// trackCrashes lets the next agent tell whether the host has crashed. The caller runs stop when it exits.
func (r *Restic) trackCrashes(logger *slog.Logger) (stop func()) {
	if err := r.dir.MarkRunning(bootid.Current()); err != nil {
		logger.Warn("cannot update the cache of restic backups; after the next reboot, they read all files", "err", err)
		return func() {}
	}
	return func() { _ = r.dir.MarkStopped() } // if it fails, a reboot counts as a crash
}

// Attributes returns the node attribute for restic, whose value is "" if it cannot be used.
func (r *Restic) Attributes(ctx context.Context) map[string]string {
	_, version, _ := r.program.Find(ctx) // a backup reports the error
	return map[string]string{resticspec.Attribute: version}
}

// listTimeoutOf returns the limit of a listing for the leader. restic reads a file for each snapshot.
func listTimeoutOf(d *api.DestinationConfig) time.Duration {
	if d.IsRestic() {
		return resticspec.ListTimeout
	}
	return listTimeout
}

// resticTestTimeout limits the test of a destination, which derives a key several times.
const resticTestTimeout = 25 * time.Second

func (r *Restic) test(ctx context.Context, d api.DestinationConfig) error {
	ctx, cancel := context.WithTimeout(ctx, resticTestTimeout)
	defer cancel()
	return r.repository(d, cluster.Volume{}, cluster.ID{}).TestDestination(ctx)
}

// repository returns that of the volume, or of its predecessor with the given ID.
func (r *Restic) repository(d api.DestinationConfig, v cluster.Volume, id cluster.ID) *restic.Repository {
	return &restic.Repository{Program: &r.program, Dir: r.dir, Destination: d, Volume: id, Name: resticspec.Repository(v.Namespace, v.Name, id)}
}

// resticBackupName returns the name of a snapshot in lists. It is that of an archive with another suffix.
func resticBackupName(volume string, id cluster.ID, at time.Time, dump bool) string {
	return baseName(volume, id, at, dump) + resticspec.BackupSuffix
}

func describeSnapshot(volume string, id cluster.ID, s restic.Snapshot) archive.Backup {
	return archive.Backup{Name: resticBackupName(volume, id, s.Time, s.IsDump()), Volume: volume, ID: id.Short(), At: s.Time,
		Size: s.Summary.Bytes, Dump: s.IsDump()}
}

// removeResticCaches removes the caches of the volumes that the servers no longer have this node back up
// with restic. A volume that is unavailable for a while keeps its cache.
func (runner *volumeBackupRunner) removeResticCaches(ctx context.Context) error {
	current := sync.OnceValues(func() (api.BackupAssignments, error) { return runner.assignments.refresh(ctx) })
	return runner.restic.dir.RemoveCaches(func(id cluster.ID) bool {
		if runner.assignments.cached()[id].Destination.IsRestic() && len(runner.node.Volumes()) > 0 { // run has just fetched them
			return false
		}
		all, err := current()
		return err == nil && all[id].Error == "" && !all[id].Destination.IsRestic() && !runner.requests.latestState(id).Running()
	})
}
