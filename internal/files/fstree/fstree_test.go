//go:build unix

package fstree

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newRoot opens a temporary directory that contains the given directories, each with one file.
func newRoot(t *testing.T, dirs ...string) *os.Root {
	t.Helper()
	root, err := os.OpenRoot(t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, root.Close(), RemoveAll(root.Name())) })
	for _, dir := range dirs {
		must(t, root.MkdirAll(dir, 0o755), root.WriteFile(dir+"/file", nil, 0o400))
	}
	return root
}

func wantMode(t *testing.T, root *os.Root, name string, want fs.FileMode) {
	t.Helper()
	info, err := root.Lstat(name)
	must(t, err)
	if got := info.Mode() &^ fs.ModeDir; got != want {
		t.Errorf("%s has mode %v, want %v", name, got, want)
	}
}

func wantMissing(t *testing.T, root *os.Root, name string) {
	t.Helper()
	if _, err := root.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%s was not removed: %v", name, err)
	}
}

func TestRemoveAllRemovesLockedDirectories(t *testing.T) {
	for _, mode := range []fs.FileMode{0o555, 0o500, 0o400, 0o300, 0} {
		root := newRoot(t, "tree/a/b")
		must(t, root.Chmod("tree/a/b", mode), root.Chmod("tree/a", mode), root.Chmod("tree", mode))
		must(t, RemoveAll(filepath.Join(root.Name(), "tree")))
		wantMissing(t, root, "tree")
		must(t, RemoveAll(filepath.Join(root.Name(), "tree")))
	}
}

func TestRemoveAllLeavesLinkTargetsAlone(t *testing.T) {
	root := newRoot(t, "tree/a", "outside")
	must(t,
		root.Symlink("../../outside", "tree/a/relative"),
		root.Symlink(filepath.Join(root.Name(), "outside"), "tree/a/absolute"),
		root.Link("outside/file", "tree/a/hard"),
		root.Symlink("../outside", "tree/link"),
		root.Chmod("outside", 0o500), root.Chmod("tree/a", 0o500), root.Chmod("tree", 0o500),
	)
	must(t, RemoveAllIn(root, "tree/link"))
	wantMissing(t, root, "tree/link")
	must(t, RemoveAll(filepath.Join(root.Name(), "tree")))
	wantMode(t, root, "outside", 0o500)
	wantMode(t, root, "outside/file", 0o400)
}

func TestRemoveAllInKeepsParentModes(t *testing.T) {
	root := newRoot(t, "a/b/tree/c")
	must(t, root.Chmod("a/b/tree/c", 0), root.Chmod("a/b", fs.ModeSticky|0o550), root.Chmod("a", 0), root.Chmod(".", 0o500))
	must(t, RemoveAllIn(root, "a/b/tree"))
	wantMode(t, root, ".", 0o500)
	wantMode(t, root, "a", 0)
	must(t, root.Chmod("a", 0o700))
	wantMode(t, root, "a/b", fs.ModeSticky|0o550)
	wantMissing(t, root, "a/b/tree")
}

func TestWithAccessRestoresModeOfRenamedDirectory(t *testing.T) {
	root := newRoot(t, "from/dir", "to")
	must(t, root.Chmod("from/dir", 0), root.Chmod("from", 0o500), root.Chmod("to", 0o555))
	must(t, WithAccess(root, func() error { return root.Rename("from/dir", "to/dir") }, "from/dir", "to/dir"))
	wantMode(t, root, "from", 0o500)
	wantMode(t, root, "to", 0o555)
	wantMode(t, root, "to/dir", 0)
}

func TestWithAccessStopsAtSymlinksAndRestoresModesAfterError(t *testing.T) {
	root := newRoot(t, "dir", "target/sub")
	must(t, root.Symlink("../target", "dir/link"), root.Chmod("dir", 0o500), root.Chmod("target/sub", 0o500), root.Chmod("target", 0o500))
	calls := 0
	err := WithAccess(root, func() error {
		calls++
		wantMode(t, root, "target", 0o500)
		wantMode(t, root, "target/sub", 0o500)
		return fs.ErrPermission
	}, "dir/link/sub")
	if !errors.Is(err, fs.ErrPermission) || calls != 2 {
		t.Errorf("got %v after %d calls, want a permission error after 2", err, calls)
	}
	wantMode(t, root, "dir", 0o500)
}
