package artifact

import (
	"archive/tar"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestSparseFileKeepsItsHoles(t *testing.T) {
	w := newHarness(t)
	w.files["/hole.tar"] = sparseTar(tar.Header{Name: "hole", PAXRecords: map[string]string{
		"GNU.sparse.major": "0", "GNU.sparse.minor": "1", "GNU.sparse.size": "10000000", "GNU.sparse.numblocks": "1", "GNU.sparse.map": "0,0"}})
	if err := w.fetch("/hole.tar", "any", ""); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(filepath.Join(w.place.Root, "web/local/hole")); err != nil || info.Size() != 10e6 || info.Sys().(*syscall.Stat_t).Blocks > 100 {
		t.Errorf("got %+v, %v; want a sparse file of 10 MB", info, err)
	}
}

func TestDirectoriesIgnoreUmask(t *testing.T) {
	w := newHarness(t)
	w.files["/x.tar"] = tarOf(t, tar.Header{Name: "implied/a"})
	defer syscall.Umask(syscall.Umask(0o077))
	if err := w.fetch("/x.tar", "any", "local/new"); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"new", "new/implied"} {
		if info, err := os.Stat(filepath.Join(w.place.Root, "web/local", name)); err != nil || info.Mode() != fs.ModeDir|0o755 {
			t.Errorf("%s: %v, %v; want a directory with mode 0755", name, info, err)
		}
	}
}
