//go:build unix

package artifact

import (
	"archive/tar"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// Root ignores file modes, so this test detects a fault only as an ordinary user.
func TestFetchIntoReadOnlyDirectory(t *testing.T) {
	w := newHarness(t)
	local := filepath.Join(w.place.Root, "web/local")
	if err := errors.Join(os.MkdirAll(local+"/was-dir", 0o755), os.WriteFile(local+"/file", []byte("old"), 0o444), os.Chmod(local, 0o555)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Chmod(local, 0o755) })
	w.files["/a.tar"] = tarOf(t,
		tar.Header{Name: "file", Uname: "1"},
		tar.Header{Name: "was-dir", Uname: "2"},
		tar.Header{Name: "read-only/", Typeflag: tar.TypeDir, Mode: 0o555},
		tar.Header{Name: "read-only/file", Uname: "3"})
	w.files["/b"] = []byte("4")
	if err := errors.Join(w.fetch("/a.tar", "any", "local/"), w.fetch("/b", "any", "local/new/")); err != nil {
		t.Fatal(err)
	}
	w.expectFiles("local/file=1", "local/new/b=4", "local/read-only/file=3", "local/was-dir=2")
	if info, err := os.Stat(local); err != nil || info.Mode().Perm() != 0o555 {
		t.Errorf("the destination did not keep mode 0555: %v, %v", info, err)
	}
}

// An artifact for the secrets directory is staged inside that directory.
func TestFetchIntoReadOnlySecretsDirectory(t *testing.T) {
	w := newHarness(t)
	secrets := filepath.Join(w.place.Root, "web/secrets")
	if err := errors.Join(os.MkdirAll(secrets, 0o755), os.Chmod(secrets, 0o555)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Chmod(secrets, 0o755) })
	w.files["/key"] = []byte("1")
	if err := w.fetch("/key", "any", "secrets/"); err != nil {
		t.Fatal(err)
	}
	if entries, err := os.ReadDir(secrets); err != nil || len(entries) != 1 || entries[0].Name() != "key" {
		t.Errorf("the directory has %v, want only the key: %v", entries, err)
	}
}
