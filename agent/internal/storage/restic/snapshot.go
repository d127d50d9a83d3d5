// This file decides which of a repository's snapshots are backups.

package restic

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/lists"
)

// Snapshot is an element of the output of `restic snapshots --json`.
type Snapshot struct {
	ID      string
	Time    time.Time
	Tags    []string
	Summary Summary
}

// Summary is restic's account of a backup.
type Summary struct {
	Start           time.Time `json:"backup_start"`
	FilesNew        int       `json:"files_new"`
	FilesChanged    int       `json:"files_changed"`
	FilesUnmodified int       `json:"files_unmodified"`
	Bytes           int64     `json:"total_bytes_processed"` // the size of all files
	BytesAdded      int64     `json:"data_added_packed"`     // to the repository
}

// The tags of snapshots. Those that end with "=" have a value.
const (
	tagComplete = "complete"
	tagPartial  = "partial"
	tagDump     = "dump"
	tagCluster  = "cluster="
	tagFiles    = "files=" // see describeCounts
)

// partialTime is the time of partial snapshots, so that restic's "latest" prefers any backup.
var partialTime = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

func describeCounts(read, skipped int) string {
	return strconv.Itoa(read) + "read/" + strconv.Itoa(skipped) + "skipped"
}

func snapshotTags(kind string, clusterID cluster.ID, n treecopy.FileCount) []string {
	return []string{kind, tagCluster + clusterID.String(), tagFiles + describeCounts(n.Copied, n.Stubs)}
}

func (s Snapshot) tag(prefix string) string {
	for _, tag := range s.Tags {
		if value, ok := strings.CutPrefix(tag, prefix); ok {
			return value
		}
	}
	return ""
}

// Cluster returns the cluster that made the snapshot, or zero if a user made it.
func (s Snapshot) Cluster() cluster.ID {
	id, _ := cluster.ParseID(s.tag(tagCluster))
	return id
}

// checkCounts fails if restic has read a stub, or has skipped a changed file.
func (s Snapshot) checkCounts() error {
	got := describeCounts(s.Summary.FilesNew+s.Summary.FilesChanged, s.Summary.FilesUnmodified)
	if want := s.tag(tagFiles); got != want {
		return fmt.Errorf("restic has processed other files than expected (%s instead of %s)", got, want)
	}
	return nil
}

// IsBackup reports whether the snapshot has a whole volume at one point in time.
func (s Snapshot) IsBackup() bool {
	return slices.Contains(s.Tags, tagComplete) && s.checkCounts() == nil
}

// IsDump reports whether the snapshot has the output of a dump command instead of the volume's files.
func (s Snapshot) IsDump() bool { return slices.Contains(s.Tags, tagDump) }

// isLeftover reports whether the snapshot is a batch, or is from a failed backup. Snapshots that users
// have made are neither backups nor leftovers.
func (s Snapshot) isLeftover() bool { return s.tag(tagFiles) != "" && !s.IsBackup() }

// Backups returns the backups among the snapshots, oldest first. Backups are named after their time in
// seconds, so it returns only the last of those in one second.
func Backups(all []Snapshot) []Snapshot {
	backups := slices.DeleteFunc(slices.Clone(all), func(s Snapshot) bool { return !s.IsBackup() })
	lists.Sort(backups, func(a, b Snapshot) int {
		return cmp.Or(a.Time.Compare(b.Time), b.Summary.Start.Compare(a.Summary.Start))
	})
	return slices.CompactFunc(backups, func(a, b Snapshot) bool { return a.Time.Equal(b.Time) })
}

// toForget returns the IDs of the backups that were made at the given times, and of all leftovers.
func toForget(all []Snapshot, times []time.Time) (ids []string) {
	for _, s := range all {
		if s.isLeftover() || s.IsBackup() && slices.ContainsFunc(times, s.Time.Equal) {
			ids = append(ids, s.ID)
		}
	}
	return ids
}
