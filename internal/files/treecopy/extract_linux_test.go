package treecopy

import (
	"archive/tar"
	"errors"
	"io"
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

func TestLinkRewritesAnExistingFileInPlace(t *testing.T) {
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	if err := root.WriteFile("b", []byte("old content"), 0o600); err != nil {
		t.Fatal(err)
	}
	mounted, err := root.Open("b") // like a bind mount, it keeps the inode
	if err != nil {
		t.Fatal(err)
	}
	defer mounted.Close()
	e := NewExtractor(root)
	if err := errors.Join(
		e.Extract(&tar.Header{Typeflag: tar.TypeReg, Name: "a", Size: 4, Mode: 0o640}, strings.NewReader("rows")),
		e.Extract(&tar.Header{Typeflag: tar.TypeLink, Name: "b", Linkname: "a", Mode: 0o640}, nil),
		e.Extract(&tar.Header{Typeflag: tar.TypeLink, Name: "b", Linkname: "b", Mode: 0o640}, nil),
	); err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(mounted); string(text) != "rows" {
		t.Errorf("the open file has %q, want the new content: %v", text, err)
	}
}
