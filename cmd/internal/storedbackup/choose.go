// This file decides which backup a command reads.

package storedbackup

import (
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// Choice is what the user has said about the backup to read.
type Choice struct {
	Name       string    // "" selects by time
	At         time.Time // the newest backup up to this time; zero for no limit
	Overwrites bool      // the restore replaces data, so its backup must not be a guess
}

// IsFromTheFuture reports whether a backup's date is from a clock that was far ahead.
func IsFromTheFuture(at, now time.Time) bool { return at.Sub(now) > 24*time.Hour }

// FutureBackupError returns the error for a backup whose date is from the future.
func FutureBackupError(name string) error {
	return fmt.Errorf("backup %s is dated in the future, so another may be newer: specify the one to restore", name)
}

// Choose returns one of the source's backups, which are sorted newest first. It prefers those that this
// cluster has made, and does not silently fall back to an older one than the servers have recorded.
func (ch Choice) Choose(s Source, all []api.StoredBackup, now time.Time) (b api.StoredBackup, err error) {
	if ch.Name != "" {
		if i := slices.IndexFunc(all, func(b api.StoredBackup) bool { return b.Name == ch.Name }); i >= 0 {
			return all[i], nil
		}
		return b, cluster.Errorf(cluster.CodeNotFound, "it has no stored backup %.200q: `cluster backup list` lists them", ch.Name)
	}
	if len(all) == 0 {
		return b, cluster.Errorf(cluster.CodeNotFound, "it has no backup yet: `cluster backup run` makes one")
	}
	candidates := slices.DeleteFunc(slices.Clone(all), func(b api.StoredBackup) bool { return !ch.At.IsZero() && b.At.After(ch.At) })
	if len(candidates) == 0 {
		return b, cluster.Errorf(cluster.CodeNotFound, "it has no backup from %s or earlier: the oldest is from %s",
			ch.At.Format(time.RFC3339), all[len(all)-1].At.In(ch.At.Location()).Format(time.RFC3339))
	}
	var recorded cluster.VolumeBackup
	if s.Volume != nil && s.Volume.History().Newest != nil {
		recorded = *s.Volume.History().Newest
	}
	confirmed := slices.DeleteFunc(slices.Clone(candidates), func(b api.StoredBackup) bool { return b.Origin == api.OriginUnconfirmed })
	if len(confirmed) > 0 {
		candidates = confirmed
	}
	b = candidates[0]
	switch at := time.Unix(0, recorded.At).Truncate(time.Second); {
	case IsFromTheFuture(b.At, now) && len(candidates) > 1: // the dates do not tell the order
		if i := slices.IndexFunc(candidates, func(b api.StoredBackup) bool { return path.Base(recorded.Place) == b.Name }); i >= 0 {
			return candidates[i], nil
		}
		return b, FutureBackupError(b.Name)
	case recorded.At > 0 && at.After(b.At) && (ch.At.IsZero() || !at.After(ch.At)):
		return b, fmt.Errorf("no node finds its newest backup, %s, so nothing was changed: "+
			"to use the one from %s, add its name, %s", recorded.Place, b.At.Format(time.RFC3339), b.Name)
	case len(confirmed) == 0 && (ch.Overwrites || overlap(candidates)):
		return b, fmt.Errorf("its backups may be of another cluster's or namespace's volume, so nothing was changed: "+
			"to use the newest, add its name, %s", b.Name)
	}
	return b, nil
}

// overlap reports whether the backups are of volumes that existed side by side, or in different clusters.
func overlap(all []api.StoredBackup) bool {
	seen, clusters := map[string]bool{}, map[cluster.ID]bool{{}: true}
	for i, b := range all {
		if clusters[b.Cluster] = true; i > 0 && b.Volume != all[i-1].Volume && seen[b.Volume] {
			return true
		}
		seen[b.Volume] = true
	}
	return len(clusters) > 2 // zero is an unknown cluster
}
