package vars

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// rotate activates a new key, and returns the records that use an old one.
func (s *testStore) rotate() []*Record {
	s.t.Helper()
	_, swap, err := s.keys.Rotate(s.store.Snapshot(), 6)
	if err != nil {
		s.t.Fatal(err)
	}
	s.apply(swap)
	old, err := Old(s.store.Snapshot())
	if err != nil {
		s.t.Fatal(err)
	}
	return old
}

// renewAll re-encrypts the records, and returns the number of Raft entries and of lost records.
func (s *testStore) renewAll(old []*Record) (entries, lost int) {
	s.t.Helper()
	for len(old) > 0 {
		batch, err := s.keys.RenewBatch(s.store.Snapshot(), old, 7)
		if err != nil {
			s.t.Fatal(err)
		}
		if old, lost = batch.Rest, lost+batch.Lost; batch.Swaps != nil {
			s.apply(batch.Swaps...)
			entries++
		}
	}
	return entries, lost
}

func TestRenewalIsBatchedAndInvisible(t *testing.T) {
	for _, c := range []struct{ count, size, entries int }{{maxBatchRecords + 1, 10, 2}, {6, maxBatchBytes / 2, 3}} {
		w, value := newTestStore(t), strings.Repeat("x", c.size)
		for i := range c.count {
			w.put("default", fmt.Sprint(i), map[string]string{"x": value})
		}
		old := w.rotate()
		if entries, lost := w.renewAll(old); entries != c.entries || lost != 0 {
			t.Errorf("got %+v took %d entries and lost %d, want none lost", c, entries, lost)
		}
		w.restart()
		for _, before := range old {
			after, _ := Find(w.store.Snapshot(), "default", before.Path)
			if after.Key == before.Key || after.CreateIndex != before.CreateIndex || after.ModifyIndex != before.ModifyIndex {
				t.Fatalf("variable %s: key %s, indexes %d and %d; want a new key and unchanged indexes", before.Path, after.Key, after.CreateIndex, after.ModifyIndex)
			}
			if items, err := w.get(before.Path); err != nil || items["x"] != value {
				t.Fatalf("variable %s has changed: %v", before.Path, err)
			}
		}
	}
}

func TestRenewalKeepsConcurrentWrites(t *testing.T) {
	w := newTestStore(t)
	w.put("default", "changed", map[string]string{"x": "1"})
	w.put("default", "deleted", map[string]string{"x": "1"})
	old := w.rotate()
	w.put("default", "changed", map[string]string{"x": "2"})
	w.apply(Drop(w.store.Snapshot(), "default", "deleted"))
	if entries, lost := w.renewAll(old); entries != 0 || lost != 0 {
		t.Errorf("wrote %d entries and lost %d, want 0 and 0", entries, lost)
	}
}

func TestRenewalSkipsLostVariables(t *testing.T) {
	w := newTestStore(t)
	w.put("default", "lost", map[string]string{"x": "1"})
	w.sealer.key = 9
	w.restart()
	w.put("default", "readable", map[string]string{"x": "2"})
	old := w.rotate()
	w.sealer.key = 0
	if _, err := (&Keys{Safe: w.sealer}).RenewBatch(w.store.Snapshot(), old, 7); cluster.CodeOf(err) != cluster.CodeUnavailable {
		t.Errorf("without the CA key: %v, want CodeUnavailable", err)
	}
	w.sealer.key = 9
	if entries, lost := w.renewAll(old); entries != 1 || lost != 1 {
		t.Errorf("wrote %d entries and lost %d, want 1 and 1", entries, lost)
	}
}
