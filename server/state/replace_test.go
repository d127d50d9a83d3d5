package state

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// putParts uploads the saved state in parts of the given size, and returns their number.
func (s *testStore) putParts(name string, saved []byte, size int) (parts int) {
	s.t.Helper()
	for part := range slices.Chunk(saved, size) {
		s.mustApply(PutPart(s.now, name, parts, part))
		parts++
	}
	return parts
}

func TestReplaceStateRestoresSavedState(t *testing.T) {
	s, ids := storeWithAllocs(t)
	s.mustApply(&SetMeta{At: s.now, Key: "secret/a", Value: []byte("old")})
	s.mustApply(&SetMeta{At: s.now, Key: "members/a", Value: []byte("old")})
	saved := save(t, s.Store).Bytes()
	before := s.Snapshot()

	s.mustApply(&SetMeta{At: s.now, Key: "secret/a", Value: []byte("new")})
	s.mustApply(&SetMeta{At: s.now, Key: "secret/b", Value: []byte("new")})
	s.mustApply(&SetMeta{At: s.now, Key: "members/a", Value: []byte("new")})
	s.mustApply(&DeregisterJob{At: s.now, Namespace: "default", ID: "web", Purge: true})
	job := testJob("later")
	s.mustApply(&RegisterJob{At: s.now, RequestID: "asked before", Job: job})

	parts := s.putParts("one", saved, 100)
	index := s.Snapshot().Index()
	waiting := make(chan *Snapshot, 1)
	go func() {
		sn, _ := s.Wait(context.Background(), index, MetaKey("secret/none"))
		waiting <- sn
	}()
	s.mustApply(&ReplaceState{At: s.now, RequestID: "back", Name: "one", Parts: parts, Keep: []string{"members/"}, Stops: []cluster.Stop{{ID: ids[1], Description: "gone", Lost: true}}})
	select {
	case <-waiting:
	case <-time.After(10 * time.Second):
		t.Fatal("a waiter was not woken")
	}

	sn := s.Snapshot()
	if sn.Job("default", "later") != nil || sn.Job("default", "web") == nil || sn.Alloc(ids[0]).Terminal() || !sn.Alloc(ids[1]).Terminal() {
		t.Error("the jobs and allocations differ from the saved state")
	}
	if got := string(sn.Meta("secret/a")) + string(sn.Meta("secret/b")) + " " + string(sn.Meta("members/a")); got != "old new" {
		t.Errorf("metadata = %q, want \"old new\"", got)
	}
	if len(sn.Parts()) > 0 {
		t.Errorf("leftover parts: %v", sn.Parts())
	}
	if sn.Index() != index+1 || sn.KeyIndex(JobKey("default", "web")) != sn.Index() || sn.KeyIndex(JobKey("default", "later")) != sn.Index() {
		t.Error("the watch indexes did not all advance")
	}
	if _, exists := sn.CachedResult("asked before", s.now); !exists {
		t.Error("the cached result of an earlier request was lost")
	}
	if before.Job("default", "web") == nil || string(before.Meta("members/a")) != "old" {
		t.Error("an earlier snapshot was modified")
	}
	s.mustApply(&RegisterJob{At: s.now, Job: job})
	if next := restored(t, s.Store); dump(t, next.Snapshot()) != dump(t, s.Snapshot()) || next.Snapshot().KeyIndex(JobKey("default", "web")) != index+1 {
		t.Error("the state differs after a save and restore")
	}
}

func TestReplaceStateRejectsCorruptSnapshot(t *testing.T) {
	s, _ := storeWithAllocs(t)
	saved := save(t, s.Store).Bytes()
	damaged := bytes.Clone(saved)
	damaged[len(damaged)/2] ^= 1
	parts := s.putParts("damaged", damaged, 1000)
	before := dump(t, s.Snapshot())
	s.wantError(cluster.CodeRejected, "replace state: checksum mismatch: the snapshot is corrupt", &ReplaceState{At: s.now, Name: "damaged", Parts: parts})
	s.wantError(cluster.CodeConflict, fmt.Sprintf("replace state: part %d of %d no longer exists", parts+1, parts+1), &ReplaceState{At: s.now, Name: "damaged", Parts: parts + 1})
	s.wantError(cluster.CodeRejected, "replace state: not a state snapshot", &ReplaceState{At: s.now, Name: "damaged"})
	if after := dump(t, s.Snapshot()); after[strings.Index(after, "\n"):] != before[strings.Index(before, "\n"):] {
		t.Error("a corrupt snapshot changed the state")
	}
}

func TestReplaceStateHaltsOnNewerFormat(t *testing.T) {
	s, _ := storeWithAllocs(t)
	saved := save(t, s.Store).Bytes()
	saved[len(snapshotMagic)] = formatVersion + 1
	parts := s.putParts("newer", saved, 1000)
	entry, err := Encode(&ReplaceState{At: s.now, Name: "newer", Parts: parts})
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if _, err := s.Apply(s.Snapshot().Index()+1, entry); !errors.Is(err, ErrNewer) {
			t.Errorf("got %v, want ErrNewer", err)
		}
	}
}

// A restored state keeps the launches since the backup, so that they do not run again.
func TestReplaceStateKeepsLaunchHistory(t *testing.T) {
	s := newTestStore(t)
	nightly, changed := testJob("nightly"), testJob("changed")
	for _, job := range []*cluster.Job{nightly, changed} {
		job.Type, job.Periodic = cluster.JobTypeBatch, &cluster.PeriodicConfig{Enabled: true, Spec: "30 2 * * *"}
		s.mustApply(&RegisterJob{At: s.now, Job: job})
	}
	saved := save(t, s.Store).Bytes()
	other := *changed
	other.Periodic = &cluster.PeriodicConfig{Enabled: true, Spec: "30 3 * * *"}
	s.mustApply(&RegisterJob{At: s.now, Job: &other})
	const slot = 1_800_000_000
	for _, id := range []string{"nightly", "changed"} {
		after := *s.Snapshot().Launches("default", id)
		after.Ran, after.Last = []cluster.SlotRange{{From: slot, To: slot}}, slot
		s.mustApply(&LaunchJob{At: s.now, Namespace: "default", ParentID: id, CreateIndex: s.Snapshot().Job("default", id).CreateIndex, Launches: &after})
	}
	s.mustApply(&ReplaceState{At: s.now, Name: "one", Parts: s.putParts("one", saved, 1000)})
	if l := s.Snapshot().Launches("default", "nightly"); l == nil || l.Last != slot {
		t.Errorf("launch history = %+v, want the latest slot kept", l)
	}
	if l := s.Snapshot().Launches("default", "changed"); l == nil || l.Last == slot {
		t.Errorf("history of a changed schedule = %+v, want it without the latest slot", l)
	}
	if next := restored(t, s.Store); dump(t, next.Snapshot()) != dump(t, s.Snapshot()) {
		t.Error("the state differs after a save and restore")
	}
}
