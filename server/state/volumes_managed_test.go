package state

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestUpsertKeepsTheClaimsOfASharedVolume(t *testing.T) {
	s, index := New(), uint64(0)
	apply := func(c Command) error {
		entry, err := EncodeTyped(func() bool { return true }, c)
		if err != nil {
			t.Fatal(err)
		}
		index++
		results, err := s.Apply(index, entry)
		if err != nil {
			t.Fatal(err)
		}
		return results[0].Err
	}
	id := cluster.ID{1}
	swap := func(edit func(*cluster.Volume)) {
		next := *s.Snapshot().Volume(id)
		edit(&next)
		if err := apply(&SwapVolumes{Volumes: []*cluster.Volume{&next}}); err != nil {
			t.Fatal(err)
		}
	}
	shared := &cluster.Volume{ID: id, Namespace: "default", Name: "data", Share: &cluster.Share{Type: cluster.SharePath, Path: "/nas"}, Sharing: &cluster.Sharing{}}
	if err := apply(&SwapVolumes{Volumes: []*cluster.Volume{shared}}); err != nil {
		t.Fatal(err)
	}
	seen := *s.Snapshot().Volume(id)
	swap(func(v *cluster.Volume) {
		v.Sharing = &cluster.Sharing{Claims: []cluster.ShareClaim{{Mode: cluster.ClaimSingleNode}}}
	})
	seen.Backup = &cluster.VolumeBackup{At: 1}
	if err := apply(&UpsertVolume{Volume: &seen, Seen: seen.ModifyIndex}); err != nil {
		t.Fatalf("record a backup after a claim was granted: %v", err)
	}
	if v := restored(t, s).Snapshot().Volume(id); v.Backup == nil || v.Share == nil || len(v.Sharing.Claims) != 1 {
		t.Errorf("volume = %+v, want the backup and the claim", v)
	}
	seen = *s.Snapshot().Volume(id)
	swap(func(v *cluster.Volume) { v.NodePool, v.SettingsIndex = "edge", 0 })
	if err := apply(&UpsertVolume{Volume: &seen, Seen: seen.ModifyIndex}); cluster.CodeOf(err) != cluster.CodeConflict {
		t.Errorf("overwrite newer settings: %v, want a conflict", err)
	}
	local := &cluster.Volume{ID: cluster.ID{2}, Namespace: "default", Name: "data", NodeID: cluster.ID{9}}
	if err := apply(&UpsertVolume{Volume: local}); cluster.CodeOf(err) != cluster.CodeRejected {
		t.Errorf("a local volume with the same name: %v, want a refusal", err)
	}
	if got := s.Snapshot().RestoreNeeds(); got != KindSwapVolumes {
		t.Errorf("the snapshot needs %s, want SwapVolumes", got)
	}
}
