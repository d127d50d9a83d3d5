package container

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestPopulateVolumeStaysInsideVolume checks that a volume gets the image's files, and that another
// user of the volume cannot redirect the copy.
func TestPopulateVolumeStaysInsideVolume(t *testing.T) {
	image, volume, outside, mtime := t.TempDir(), t.TempDir(), t.TempDir(), time.Unix(1e9, 0)
	at := func(name string) string { return filepath.Join(image, "data", name) }
	err := errors.Join(os.MkdirAll(at("inner"), 0o750), os.WriteFile(at("inner/file"), []byte("text"), 0o600), os.Symlink("inner/file", at("link")),
		os.Chmod(at("inner/file"), 0o755|os.ModeSetuid), os.Chtimes(at("inner/file"), mtime, mtime), os.Chmod(at(""), 0o700), os.Chtimes(at(""), mtime, mtime))
	if err != nil {
		t.Fatal(err)
	}
	fd, err := unix.Open(image, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	if filled, err := (rootFS{fd}).populateVolume(volume, "/data"); !filled || err != nil {
		t.Fatal(filled, err)
	}
	for _, name := range []string{"", "inner", "inner/file"} {
		want, err := os.Stat(at(name))
		got, err2 := os.Stat(filepath.Join(volume, name))
		if err := errors.Join(err, err2); err != nil {
			t.Fatal(err)
		}
		if got.Mode() != want.Mode() || name == "inner/file" && !got.ModTime().Equal(mtime) {
			t.Errorf("%q is %v of %v, want %v of %v", name, got.Mode(), got.ModTime(), want.Mode(), want.ModTime())
		}
	}
	if target, err := os.Readlink(filepath.Join(volume, "link")); target != "inner/file" {
		t.Error(target, err)
	}

	if err := errors.Join(os.RemoveAll(filepath.Join(volume, "inner")), os.Symlink(outside, filepath.Join(volume, "inner"))); err != nil {
		t.Fatal(err)
	}
	to, err := os.OpenRoot(volume)
	if err != nil {
		t.Fatal(err)
	}
	defer to.Close()
	if err := copyEntry(at("inner/file"), to, "inner/file"); err == nil {
		t.Error("a file was made through a link that leads out of the volume")
	}
	if entries, err := os.ReadDir(outside); len(entries) > 0 || err != nil {
		t.Error(entries, err)
	}
}
