package restic

import (
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/treecopy"
)

func TestOnlyCompleteSnapshotsAreBackups(t *testing.T) {
	noon := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	made := func(id, kind string, hour time.Duration, read, skipped int) Snapshot {
		return Snapshot{ID: id, Time: noon.Add(hour * time.Hour), Tags: snapshotTags(kind, cluster.ID{7}, treecopy.FileCount{Copied: 2, Stubs: 3}),
			Summary: Summary{Start: noon.Add(time.Duration(len(id))), FilesChanged: read, FilesUnmodified: skipped}}
	}
	all := []Snapshot{
		made("second", tagComplete, 2, 2, 3), made("first", tagComplete, 1, 2, 3), made("first again", tagComplete, 1, 2, 3),
		made("batch", tagPartial, 3, 2, 3), made("read a stub", tagComplete, 4, 3, 2), made("lacks a file", tagComplete, 5, 1, 3),
		{ID: "a user's", Time: noon.Add(time.Hour), Tags: []string{tagComplete}},
	}
	var got []string
	for _, s := range Backups(all) {
		got = append(got, s.ID)
	}
	if want := []string{"first again", "second"}; !slices.Equal(got, want) {
		t.Errorf("backups = %q, want %q", got, want)
	}
	want := []string{"first", "first again", "batch", "read a stub", "lacks a file"}
	if got := toForget(all, []time.Time{noon.Add(time.Hour)}); !slices.Equal(got, want) {
		t.Errorf("snapshots to forget = %q, want %q", got, want)
	}
	if got := all[0].Cluster(); got != (cluster.ID{7}) {
		t.Errorf("cluster = %s", got)
	}
}
