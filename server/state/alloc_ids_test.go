package state

import (
	"bytes"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// testKey enables monotonic slots.
var testKey = [16]byte{3, 1, 4, 1, 5, 9, 2, 6, 5, 3, 5, 8, 9, 7, 9, 3}

func TestMonotonicSlotRoundTripsThroughID(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := slotNumbering{key: [16]byte(rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "key"))}
		slot := rapid.Uint32Min(firstMonotonicSlot).Draw(t, "slot")
		id := n.embedSlot(id(1), slot)
		if got := n.slotOf(id); n.isMonotonic() && got != slot {
			t.Fatalf("slot %d came back as %d", slot, got)
		}
		if n.isMonotonic() && id.Slot() < firstMonotonicSlot {
			t.Fatalf("monotonic slot %d has the non-monotonic short ID %s", slot, id.Short())
		}
	})
}

func TestShortIDsDifferBetweenClusters(t *testing.T) {
	seen := map[string]bool{}
	beginnings := map[string]int{}
	for cluster := range byte(20) {
		n := slotNumbering{key: [16]byte{cluster + 1}}
		for i := range uint32(100) {
			short := n.embedSlot(id(1), firstMonotonicSlot+i).Short()
			if seen[short] {
				t.Errorf("duplicate short ID %s", short)
			}
			seen[short] = true
			beginnings[short[:2]]++
		}
	}
	for beginning, n := range beginnings {
		if n > 2000/256*4 {
			t.Errorf("%d of 2000 begin with %s, want at most %d", n, beginning, 2000/256*4)
		}
	}
}

// placeMany places allocations of a job without ports.
func (s *testStore) placeMany(job string, n int) []cluster.ID {
	s.t.Helper()
	plan := cluster.Plan{}
	for i := range n {
		plan.Places = append(plan.Places, cluster.Placement{NodeID: id(1), TaskGroup: "web", Index: int32(i)})
	}
	if r := s.plan(job, plan); !r.IsComplete() {
		s.t.Fatalf("plan: %+v, want it complete", r)
	}
	var ids []cluster.ID
	for a := range s.Snapshot().AllocsByJob("default", job) {
		if a.CreateIndex == s.index {
			ids = append(ids, a.ID)
		}
	}
	return ids
}

// completeAndReap completes allocations and garbage-collects them.
func (s *testStore) completeAndReap(ids []cluster.ID) {
	s.t.Helper()
	var updates []cluster.AllocUpdate
	for _, id := range ids {
		updates = append(updates, cluster.AllocUpdate{ID: id, ClientStatus: cluster.ClientComplete})
	}
	if r := s.mustApply(&ReportAllocs{At: s.now, Updates: updates}, &GC{At: s.now, Allocs: ids})[1]; r.Reaped != len(ids) {
		s.t.Fatalf("%d of %d reaped", r.Reaped, len(ids))
	}
}

// A cluster is upgraded while allocations run, and then creates so many that the table grows and
// its positions are reused. A second copy of the state is saved and restored periodically.
func TestShortIDsAreNotReused(t *testing.T) {
	s := newTestStore(t)
	job := testJob("web")
	s.mustApply(&RegisterNode{At: s.now, Node: testNode(1)}, &RegisterJob{At: s.now, Job: job})
	first := s.placeMany("web", 400)
	s.completeAndReap(first[:100])
	s.mustApply(&NumberAllocs{At: s.now, Key: testKey})
	remembered := map[string]bool{}
	for _, id := range first {
		remembered[id.Short()] = true
	}
	live := first[100:]
	copied := &testStore{Store: New(), t: t}
	for round := range 12 {
		if round%5 == 0 {
			if err := copied.Restore(save(t, s.Store)); err != nil {
				t.Fatal(err)
			}
			copied.index, copied.now = s.index, s.now
		}
		ids := s.placeMany("web", 900)
		if got := copied.placeMany("web", 900); !slices.Equal(got, ids) {
			t.Fatalf("round %d: the restored store assigned different IDs", round)
		}
		for _, id := range ids {
			if remembered[id.Short()] {
				t.Fatalf("round %d: short ID %s was reused", round, id.Short())
			}
			remembered[id.Short()] = true
		}
		s.completeAndReap(ids[:700])
		copied.completeAndReap(ids[:700])
		live = append(live, ids[700:]...)
	}
	sn := s.Snapshot()
	if sn.AllocCount() != len(live) || sn.allocs.mask+1 != 8192 {
		t.Fatalf("got %d allocations of %d in a table of %d, want all in a table of 8192", sn.AllocCount(), len(live), sn.allocs.mask+1)
	}
	for _, id := range live {
		if a, found := sn.Alloc(id), sn.AllocsByPrefix(id.Short()); a == nil || len(found) != 1 || found[0] != a {
			t.Fatalf("lookup of %s by prefix = %v, want only that allocation", id, found)
		}
	}
	if dump(t, copied.Snapshot()) != dump(t, sn) {
		t.Error("the restored store differs")
	}
}

func TestSlotsWrapAround(t *testing.T) {
	s := newTestStore(t)
	s.mustApply(&RegisterNode{At: s.now, Node: testNode(1)}, &RegisterJob{At: s.now, Job: testJob("web")}, &NumberAllocs{At: s.now, Key: testKey})
	ids := s.placeMany("web", 3)
	s.w.allocs.next = 1<<32 - 2
	ids = append(ids, s.placeMany("web", 3)...)
	if next := s.Snapshot().allocs.next; next != firstMonotonicSlot+4 {
		t.Errorf("next slot after wrapping = %d, want 4", next-firstMonotonicSlot)
	}
	slices.SortFunc(ids, cluster.ID.Compare)
	if len(slices.Compact(ids)) != 6 {
		t.Error("an ID was assigned twice")
	}
}

func TestRecoveredClusterSkipsSlots(t *testing.T) {
	s := newTestStore(t)
	s.mustApply(&NumberAllocs{At: s.now, Key: testKey, Epoch: 1})
	if sn := s.Snapshot(); !sn.Numbered(1) || sn.Numbered(2) {
		t.Errorf("Numbered(1), Numbered(2) = %v, %v; want true, false", sn.Numbered(1), sn.Numbered(2))
	}
	for _, again := range []uint64{0, 1} {
		s.mustApply(&NumberAllocs{At: s.now, Key: [16]byte{1}, Epoch: again})
	}
	s.mustApply(&NumberAllocs{At: s.now, Key: [16]byte{1}, Epoch: 2})
	if got, want := s.Snapshot().allocs.slotNumbering, (slotNumbering{key: testKey, epoch: 2, next: firstMonotonicSlot + epochSlotGap, mask: minTableSize - 1}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
	if r := s.tryApply(&NumberAllocs{At: s.now})[0]; cluster.CodeOf(r.Err) != cluster.CodeInvalid {
		t.Errorf("no key: %+v, want CodeInvalid", r)
	}
}

func TestCorruptNumberingIsRejected(t *testing.T) {
	for name, n := range map[string]slotNumbering{
		"no key":             {next: firstMonotonicSlot, mask: 1},
		"a slot too low":     {key: testKey, next: 7, mask: 1},
		"not a power of two": {key: testKey, next: firstMonotonicSlot, mask: 2},
		"table too large":    {key: testKey, next: firstMonotonicSlot, mask: 1<<28 - 1},
		"all ones":           {key: testKey, next: firstMonotonicSlot, mask: 1<<32 - 1},
		"nothing at all":     {},
		"valid":              {key: testKey, next: firstMonotonicSlot, mask: 1},
	} {
		e := codec.NewEncoder(0)
		n.encode(e)
		d := &codec.Decoder{Buf: bytes.Clone(e.Buf)}
		var got slotNumbering
		if got.decode(d); (d.Err == nil) != (name == "valid") {
			t.Errorf("%s: %v, want an error unless the input is valid", name, d.Err)
		}
	}
}
