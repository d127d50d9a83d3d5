package volume

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// limitedWriter fails after limit bytes.
type limitedWriter struct {
	to    *bytes.Buffer
	limit int
}

func (w *limitedWriter) Write(p []byte) (int, error) {
	if w.to.Len()+len(p) > w.limit {
		return 0, errors.New("the connection broke off")
	}
	return w.to.Write(p)
}

// After each stream, the receiver's tree must equal the sender's.
func TestIncrementalSyncMatchesSource(t *testing.T) {
	from, into := tempDir(t), tempDir(t)
	writeSampleTree(t, from)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	at := func(name string) string { return filepath.Join(from, name) }
	source, baseID := new(SyncSender), ""
	var stream bytes.Buffer
	send := func(activity string) int {
		t.Helper()
		stream.Reset()
		wrote, err := source.Write(t.Context(), &stream, from, baseID)
		must(err)
		copied, read, err := ApplySync(t.Context(), bytes.NewReader(stream.Bytes()), into, baseID)
		if err != nil || read.SHA256 != wrote.SHA256 || read.Files != wrote.Files {
			t.Fatalf("%s: wrote %+v, read %+v: %v; want equal summaries", activity, wrote, read, err)
		}
		if want, have := describeTree(t, from), describeTree(t, into); have != want {
			t.Fatalf("%s: copied\n%s\nwant\n%s", activity, have, want)
		}
		baseID = copied
		return stream.Len()
	}
	whole := send("all")
	past := time.Now().Add(-time.Hour)
	backdate := func() { // pretend that all files were written long ago
		for _, marks := range source.sent {
			for name, m := range marks {
				m.Recent = false
				marks[name] = m
			}
		}
	}
	backdate()
	if size := send("nothing new"); size > 4<<10 {
		t.Errorf("a sync without changes sent %d bytes (full sync: %d), want at most 4 KiB", size, whole)
	}
	backdate()
	must(os.WriteFile(at("deep/er/rows"), []byte("three\n"), 0o600)) // the file is hard-linked
	must(os.RemoveAll(at("deep/large")))
	must(os.Mkdir(at("deep/large"), 0o700))
	must(os.WriteFile(at("deep/large/part"), []byte("x"), 0o600))
	must(os.Remove(at("short")))
	must(os.RemoveAll(at("empty")))
	must(os.WriteFile(at("new"), []byte("new"), 0o600))
	must(os.Chtimes(at("new"), past, past))
	if size := send("some changed"); size > whole/4 {
		t.Errorf("an incremental sync sent %d bytes, want at most a quarter of %d", size, whole)
	}
	backdate()
	must(os.Rename(at("deep"), at("moved")))
	must(os.Symlink("moved", at("deep")))
	send("a symlink replaces a directory")
	must(os.RemoveAll(at("deep")))
	must(os.WriteFile(at("deep"), []byte("a file now"), 0o600))
	// The next stream repairs an interrupted one.
	stream.Reset()
	_, err := source.Write(t.Context(), &stream, from, baseID)
	must(err)
	if _, _, err := ApplySync(t.Context(), bytes.NewReader(stream.Bytes()[:stream.Len()-600]), into, baseID); err == nil || !strings.Contains(err.Error(), "truncated") {
		t.Errorf("truncated stream: error = %v, want \"truncated\"", err)
	}
	send("after a truncated sync")
	// That also holds if the source has changed back, wherever the stream was interrupted.
	must(os.Mkdir(at("kept"), 0o700))
	must(os.WriteFile(at("kept/rows"), []byte("four"), 0o600))
	for _, most := range []int{64 << 10, 1 << 30} {
		send("a folder")
		backdate()
		must(os.Rename(at("kept"), at("away")))
		must(os.WriteFile(at("kept"), []byte("a file for a moment"), 0o600))
		must(os.WriteFile(at("journal"), []byte("for a moment"), 0o600))
		must(os.WriteFile(at("zeroes"), make([]byte, 1<<20), 0o600))
		stream.Reset()
		if _, err := source.Write(t.Context(), &limitedWriter{&stream, most}, from, baseID); (err == nil) != (most > 1<<20) {
			t.Errorf("written up to %d bytes: %v, want an error only if the limit is too small", most, err)
		}
		if _, _, err := ApplySync(t.Context(), bytes.NewReader(stream.Bytes()[:stream.Len()-600]), into, baseID); err == nil {
			t.Error("a truncated stream was accepted")
		}
		must(errors.Join(os.Remove(at("journal")), os.Remove(at("kept")), os.Remove(at("zeroes")), os.Rename(at("away"), at("kept"))))
		send("files that existed only briefly")
	}
	baseID = "something else"
	send("to a receiver with another copy")
	if _, _, err := ApplySync(t.Context(), bytes.NewReader(stream.Bytes()), into, ""); err != nil {
		t.Errorf("apply a full sync without a base: %v", err)
	}
	if _, err := Verify(t.Context(), bytes.NewReader(stream.Bytes())); err == nil {
		t.Error("a sync stream was accepted as a backup")
	}
}

// No stream may change anything outside the directory, and corrupt streams are rejected.
func TestCorruptSyncStreamsAreRejected(t *testing.T) {
	from, dir := tempDir(t), tempDir(t)
	writeSampleTree(t, from)
	into := filepath.Join(dir, "volume")
	for name, text := range map[string]string{"beside": "mine", "volume/old": "x"} {
		if err := os.MkdirAll(into, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	beside := func(activity string) {
		t.Helper()
		if text, err := os.ReadFile(filepath.Join(dir, "beside")); string(text) != "mine" {
			t.Fatalf("%s: file outside the directory = %q, %v; want it unchanged", activity, text, err)
		}
	}
	for _, gone := range []string{"../beside", "/beside", ".", "", "a/..", "a/../../beside"} {
		var stream bytes.Buffer
		w := newStreamWriter(&stream)
		if err := w.WriteGlobalHeader(map[string]string{"comment": syncMagic, paxBaseID: "it", paxCopyID: "next"}); err != nil {
			t.Fatal(err)
		}
		if err := w.WriteGlobalHeader(map[string]string{paxRemoved: gone, "comment": "x"}); err != nil {
			t.Fatal(err)
		}
		if _, err := w.writeTrailer(); err != nil {
			t.Fatal(err)
		}
		if _, _, err := ApplySync(t.Context(), &stream, into, "it"); err == nil {
			t.Errorf("the removal of %q was accepted", gone)
		}
		beside(gone)
	}
	var stream bytes.Buffer
	if _, err := new(SyncSender).Write(t.Context(), &stream, from, ""); err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		text := bytes.Clone(stream.Bytes()[:64<<10+rng.IntN(stream.Len()-64<<10)])
		for range 1 + rng.IntN(4) {
			text[rng.IntN(16<<10)] ^= byte(1 + rng.IntN(255))
		}
		if _, _, err := ApplySync(t.Context(), bytes.NewReader(text), into, ""); err == nil {
			t.Error("a corrupt stream was accepted")
		}
		beside("damage")
	}
}
