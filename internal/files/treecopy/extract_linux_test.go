package treecopy

import (
	"archive/tar"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/testhost"
)

func TestLinkThatCannotBeMadeBecomesACopy(t *testing.T) {
	testhost.NeedsNamespaces(t)
	dir := t.TempDir()
	other := filepath.Join(dir, "other")
	if err := errors.Join(os.Mkdir(other, 0o755), unix.Mount("tmpfs", other, "tmpfs", 0, "size=1m")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(other, unix.MNT_DETACH) })
	root, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	const size = 4 << 20 // the copy fits only with its hole
	e := NewExtractor(root)
	if err := errors.Join(
		e.Extract(&tar.Header{Typeflag: tar.TypeReg, Name: "a", Size: 4, Mode: 0o640}, strings.NewReader("rows")),
		os.Truncate(filepath.Join(dir, "a"), size),
		e.Extract(&tar.Header{Typeflag: tar.TypeLink, Name: "other/b", Linkname: "a", Mode: 0o640}, nil),
	); err != nil {
		t.Fatal(err)
	}
	if text, err := root.ReadFile("other/b"); len(text) != size || string(text[:4]) != "rows" {
		t.Errorf("the copy has %d bytes and starts with %.4q: %v", len(text), text, err)
	}
}
