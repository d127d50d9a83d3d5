package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	return string(data)
}

func existingFile(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, []byte("old"), 0o644))
	return path
}

func replaceFsync(t *testing.T, f func(*os.File) error) {
	original := fsync
	t.Cleanup(func() { fsync = original })
	fsync = f
}

func TestWriteSyncsFileBeforeRenameAndDirectoryAfter(t *testing.T) {
	for d, want := range map[Durability][]string{NoSync: nil, SyncFile: {"file.tmp old"}, SyncAll: {"file.tmp old", ". new"}} {
		path := existingFile(t)
		must(t, os.WriteFile(path+TempSuffix, []byte("left by a crash"), 0o600))
		var syncs []string // the synced file, and the target's content at that time
		replaceFsync(t, func(f *os.File) error {
			name, err := filepath.Rel(filepath.Dir(path), f.Name())
			syncs = append(syncs, name+" "+readFile(t, path))
			return err
		})
		must(t, Write(path, []byte("new"), d))
		if !slices.Equal(syncs, want) {
			t.Errorf("durability %d: syncs = %q, want %q", d, syncs, want)
		}
		if got := readFile(t, path); got != "new" {
			t.Errorf("durability %d: content = %q, want new", d, got)
		}
	}
}

func TestFailedWriteLeavesOnlyOldFile(t *testing.T) {
	replaceFsync(t, func(*os.File) error { return syscall.EIO })
	path := existingFile(t)
	if err := WriteConcurrent(path, []byte("new"), SyncFile); !errors.Is(err, syscall.EIO) {
		t.Errorf("error = %v, want EIO", err)
	}
	if got := readFile(t, path); got != "old" {
		t.Errorf("content = %q, want old", got)
	}
	if files, _ := os.ReadDir(filepath.Dir(path)); len(files) != 1 {
		t.Errorf("files = %v, want only the target", files)
	}
}

func TestCommitStaysInRoot(t *testing.T) {
	outside := existingFile(t)
	root, err := os.OpenRoot(t.TempDir())
	must(t, err)
	defer root.Close()
	f, err := CreateIn(root, "dir/file", "temp")
	must(t, err)
	defer f.Discard()
	must(t, root.Symlink(filepath.Dir(outside), "dir"))
	if err := f.Commit(NoSync); err == nil {
		t.Error("commit through a symlink succeeded, want an error")
	}
	if got := readFile(t, outside); got != "old" {
		t.Errorf("content outside the root = %q, want old", got)
	}
}

func TestRemoveLeftoversRemovesOnlyTemporaryFiles(t *testing.T) {
	dir := t.TempDir()
	interrupted, err := Create(filepath.Join(dir, "declared-services.json"))
	must(t, err)
	must(t, interrupted.Close())
	want := []string{".-1", ".cache-1", ".env", ".env-old", "42", "backup-1"}
	must(t, os.Mkdir(filepath.Join(dir, ".cache-1"), 0o700))
	for _, name := range want {
		if name != ".cache-1" {
			must(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
		}
	}
	must(t, RemoveLeftovers(dir))
	must(t, RemoveLeftovers(filepath.Join(dir, "missing")))
	entries, err := os.ReadDir(dir)
	must(t, err)
	if !slices.EqualFunc(entries, want, func(e os.DirEntry, name string) bool { return e.Name() == name }) {
		t.Errorf("the directory has %v, want %q", entries, want)
	}
}
