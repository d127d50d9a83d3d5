package treecopy

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/cluster/cluster/internal/testhost"
)

// TestStubMirrorOnNFS needs the directories "own" and "other" in CLUSTER_TEST_NFS: two mounts of one
// export, each with its own cache.
func TestStubMirrorOnNFS(t *testing.T) {
	mounts := os.Getenv("CLUSTER_TEST_NFS")
	if mounts == "" {
		t.Skip("needs NFS: TestBackupUnderLoad in e2e/hosts runs it")
	}
	from, err := os.MkdirTemp(filepath.Join(mounts, "own"), "")
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(from) })
	const librarySize = 4 << 20
	check(t, os.WriteFile(filepath.Join(from, "library"), bytes.Repeat([]byte{1}, librarySize), 0o644),
		os.WriteFile(filepath.Join(from, "foreign"), []byte("old"), 0o644), os.WriteFile(filepath.Join(from, "mapped"), []byte{0}, 0o644))
	page := testhost.MapFile(t, filepath.Join(from, "mapped"), 1)

	dir := t.TempDir()
	var stored modelBackup
	// backup calls change before each pass, and returns the bytes that were read in all and in the last.
	backup := func(change func(s *StubMirror, pass int)) (total, paused int) {
		t.Helper()
		s, err := OpenStubMirror(from, dir)
		check(t, err)
		defer s.Close()
		for pass, update := range []func() error{
			func() error { return s.Precopy(t.Context()) },
			func() error { return s.Precopy(t.Context()) },
			func() error { return s.Update(t.Context()) },
		} {
			settle(s) // as if the server's clock were behind
			change(s, pass)
			before := bytesRead(t)
			check(t, update())
			paused = bytesRead(t) - before
			total += paused
		}
		stored, _ = backUp(t, filepath.Join(dir, StubTreeName), stored)
		check(t, s.Commit("base"))
		if got := stored["mapped"].content; got != string(page) {
			t.Fatalf("the backup has %q in the mapped file, want %q", got, page)
		}
		return total, paused
	}

	if _, paused := backup(func(*StubMirror, int) {}); paused >= librarySize {
		t.Errorf("the first backup has read %d bytes in the pause", paused)
	}
	for _, passes := range [][3]byte{{0, 0, 1}, {1, 0, 0}, {0, 1, 0}, {1, 1, 1}, {0, 0, 0}, {0, 0, 1}} {
		total, _ := backup(func(_ *StubMirror, pass int) {
			if passes[pass] == 1 { // even a store of the same value would dirty the page
				page[0]++
			}
		})
		if total >= librarySize {
			t.Errorf("with writes before the passes %v, the backup has read %d bytes", passes, total)
		}
	}

	// A write in the same tick of the server's clock as the previous one leaves the metadata unchanged.
	backup(func(s *StubMirror, pass int) {
		if pass < 2 {
			page[0]++
		}
		if pass == 1 {
			info, err := os.Stat(filepath.Join(from, "mapped")) // this flushes the file
			check(t, err)
			stamp := s.stamps["mapped"]
			stamp.version = identityOf(info).version
			s.stamps["mapped"] = stamp
		}
	})

	check(t, os.WriteFile(filepath.Join(mounts, "other", filepath.Base(from), "foreign"), []byte("new"), 0o644))
	backup(func(*StubMirror, int) {})
	if got := stored["foreign"].content; got != "new" {
		t.Errorf("the backup has %q in the file that another client has changed", got)
	}
}

// bytesRead returns what programs have read from NFS so far, also through the page cache.
func bytesRead(t *testing.T) (n int) {
	text, err := os.ReadFile("/proc/self/mountstats")
	check(t, err)
	for line := range bytes.Lines(text) {
		var read int
		if _, err := fmt.Sscanf(string(line), " bytes: %d", &read); err == nil {
			n += read
		}
	}
	return n
}
