package subpath

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/testhost"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestSubpathStaysInsideVolume(t *testing.T) {
	volume, pins := t.TempDir(), t.TempDir()
	must(t, os.Symlink(t.TempDir(), filepath.Join(volume, "absolute")), os.Symlink("..", filepath.Join(volume, "up")))
	for _, name := range []string{"..", "absolute", "absolute/missing", "up", "up/" + filepath.Base(volume)} {
		if _, err := Pin(pins, volume, name); err == nil || !strings.Contains(err.Error(), "leaves the volume") {
			t.Errorf("%s: %v, want a \"leaves the volume\" error", name, err)
		}
	}
	if _, err := Pin(pins, volume, "missing"); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
}

func TestPinOutlastsReplacedPath(t *testing.T) {
	testhost.NeedsRoot(t)
	volume, pins := t.TempDir(), t.TempDir()
	at := func(name string) string { return filepath.Join(volume, name) }
	must(t, unix.Mount("tmpfs", volume, "tmpfs", 0, ""))
	t.Cleanup(func() { UnpinAll(pins); unix.Unmount(volume, unix.MNT_DETACH) })
	must(t, unix.Mount("", volume, "", unix.MS_SHARED, ""), os.MkdirAll(at("conf/disk"), 0o755), unix.Mount("tmpfs", at("conf/disk"), "tmpfs", 0, ""),
		os.WriteFile(at("conf/disk/file"), []byte("inside"), 0o644), os.Symlink("conf/disk/file", at("link")))
	dir, err := Pin(pins, volume, "conf")
	must(t, err)
	file, err := Pin(pins, volume, "link")
	must(t, err, os.Rename(at("conf"), at("old")), os.Symlink(t.TempDir(), at("conf")))
	check := func(name string) {
		t.Helper()
		if content, err := os.ReadFile(name); string(content) != "inside" {
			t.Errorf("%s: %q, %v; want \"inside\"", name, content, err)
		}
	}
	check(filepath.Join(dir, "disk/file"))
	check(file)
	must(t, Unpin(file), UnpinAll(pins), os.Remove(pins))
	check(at("old/disk/file"))
}
