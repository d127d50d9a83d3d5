package state

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
)

func save(t testing.TB, s *Store) *bytes.Buffer {
	t.Helper()
	var saved bytes.Buffer
	if err := s.Snapshot().Persist(&saved); err != nil {
		t.Fatal(err)
	}
	return &saved
}

func restored(t testing.TB, s *Store) *Store {
	t.Helper()
	next := New()
	if err := next.Restore(save(t, s)); err != nil {
		t.Fatal(err)
	}
	return next
}

func TestRestoredStoreIsEqualAndSharesJobs(t *testing.T) {
	s, ids := storeWithAllocs(t)
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning, TaskStates: deadTaskStates(3), Passing: 1})
	s.mustApply(&DeleteNode{ID: id(2)})
	next := restored(t, s.Store)
	if a, b := dump(t, s.Snapshot()), dump(t, next.Snapshot()); a != b {
		t.Fatalf("saved\n%s\nrestored\n%s", a, b)
	}
	sn := next.Snapshot()
	a, b := sn.Alloc(ids[0]), sn.Alloc(ids[1])
	if a.Job != b.Job || a.Job != sn.job("default", "web").versions[0].spec || b.NodeName != "node" || sn.Node(id(2)) != nil {
		t.Fatal("restored allocations do not share their job, or their node data is wrong")
	}
	if a.Task("server").Events[0].Details.ExitCode != 3 {
		t.Fatalf("task: %+v, want exit code 3", a.TaskStates)
	}
}

func TestCorruptSnapshotIsRejected(t *testing.T) {
	testhost.Slow(t)
	s, _ := storeWithAllocs(t)
	saved := save(t, s.Store).Bytes()
	before := dump(t, s.Snapshot())
	for cut := range len(saved) {
		if err := s.Restore(bytes.NewReader(saved[:cut])); err == nil {
			t.Fatalf("a snapshot truncated to %d of %d bytes was accepted", cut, len(saved))
		}
	}
	for i := range saved {
		damaged := bytes.Clone(saved)
		damaged[i] ^= 0x10
		if err := s.Restore(bytes.NewReader(damaged)); err == nil {
			t.Fatalf("corruption in byte %d of %d was not detected", i, len(saved))
		}
	}
	if dump(t, s.Snapshot()) != before {
		t.Fatal("a refused restore changed the state")
	}
}

func TestNewerSnapshotFormatIsRejected(t *testing.T) {
	saved := save(t, New()).Bytes()
	saved[len(snapshotMagic)] = formatVersion + 1
	err := New().Restore(bytes.NewReader(saved))
	want := fmt.Sprintf("restore state: its format is version %d, but this release supports up to %d: written by a newer release: upgrade this server", formatVersion+1, formatVersion)
	if !errors.Is(err, ErrNewer) || err.Error() != want {
		t.Fatalf("got %v, want %q", err, want)
	}
	err = New().Restore(strings.NewReader("PK garbage"))
	if err == nil || err.Error() != "restore state: not a state snapshot" {
		t.Fatalf("got %v, want \"not a state snapshot\"", err)
	}
}

// reframe recomputes the checksums of a saved snapshot, so that fuzzing gets past them.
func reframe(saved []byte) []byte {
	if len(saved) < len(snapshotMagic)+1 {
		return saved
	}
	out := append([]byte(nil), saved[:len(snapshotMagic)+1]...)
	rest := saved[len(snapshotMagic)+1:]
	for len(rest) > 1 {
		length, n := binary.Uvarint(rest[1:])
		if n <= 0 || length > uint64(len(rest)-1-n) {
			break
		}
		body := rest[1+n : 1+n+int(length)]
		out = append(out, rest[:1+n+int(length)]...)
		sum := crc32.Update(crc32.Checksum(rest[:1], castagnoli), castagnoli, body)
		out = binary.LittleEndian.AppendUint32(out, sum)
		rest = rest[1+n+int(length):]
		rest = rest[min(4, len(rest)):]
	}
	return out
}

func FuzzRestore(f *testing.F) {
	s, ids := storeWithAllocs(f)
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning, TaskStates: deadTaskStates(3), Passing: 1})
	f.Add(save(f, s.Store).Bytes())
	f.Add(save(f, New()).Bytes())
	s.mustApply(&ScaleJob{At: s.now, Namespace: "default", ID: "web", Group: "web", JobModifyIndex: s.Snapshot().Job("default", "web").JobModifyIndex,
		Event: cluster.ScalingEvent{Count: new(int64(2)), Message: "more", Meta: map[string]any{"by": 1.5}}})
	f.Add(save(f, s.Store).Bytes())
	f.Fuzz(func(t *testing.T, saved []byte) {
		next := New()
		if err := next.Restore(bytes.NewReader(reframe(saved))); err != nil {
			return
		}
		again := restored(t, next)
		if a, b := dump(t, next.Snapshot()), dump(t, again.Snapshot()); a != b {
			t.Fatalf("the state differs after another round trip:\n%s\n%s", a, b)
		}
	})
}
