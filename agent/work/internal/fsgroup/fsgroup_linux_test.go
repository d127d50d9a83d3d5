package fsgroup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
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

// expect compares files with "MODE UID:GID".
func expect(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	for name, text := range want {
		var st unix.Stat_t
		must(t, unix.Lstat(filepath.Join(dir, name), &st))
		if got := fmt.Sprintf("%o %d:%d", st.Mode&0o7777, st.Uid, st.Gid); got != text {
			t.Errorf("%s: %s, want %s", name, got, text)
		}
	}
}

func TestApplyStaysInTheVolume(t *testing.T) {
	testhost.NeedsRoot(t)
	top := t.TempDir()
	at := func(name string) string { return filepath.Join(top, name) }
	must(t, os.MkdirAll(at("v/dir"), 0o700), os.Mkdir(at("v/mount"), 0o700), os.Mkdir(at("outside"), 0o700),
		os.WriteFile(at("outside/file"), nil, 0o600), os.WriteFile(at("v/dir/file"), nil, 0o400), os.Chown(at("v/dir/file"), 5, 5),
		os.WriteFile(at("v/tool"), nil, 0), unix.Chmod(at("v/tool"), 0o4755), unix.Mkfifo(at("v/fifo"), 0o600),
		os.Symlink("../outside", at("v/to-dir")), os.Symlink(at("outside/file"), at("v/to-file")),
		unix.Mount(at("outside"), at("v/mount"), "", unix.MS_BIND, ""))
	defer unix.Unmount(at("v/mount"), unix.MNT_DETACH)
	must(t, Apply(t.Context(), at("v"), 70, false))
	expect(t, top, map[string]string{"v": "2770 0:70", "v/dir": "2770 0:70", "v/dir/file": "660 5:70", "v/tool": "4775 0:70",
		"v/fifo": "660 0:70", "v/to-dir": "777 0:70", "outside": "700 0:0", "outside/file": "600 0:0"})
}

func TestOnRootMismatchSkipsOnlyACompletedVolume(t *testing.T) {
	dir, gid := t.TempDir(), os.Getegid()
	file, owner := filepath.Join(dir, "file"), fmt.Sprintf(" %d:%d", os.Geteuid(), gid)
	must(t, os.WriteFile(file, nil, 0o600))
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Apply(canceled, dir, gid, true); !errors.Is(err, context.Canceled) {
		t.Fatalf("a canceled call returned %v", err)
	}
	must(t, Apply(t.Context(), dir, gid, true))
	expect(t, dir, map[string]string{"file": "660" + owner})
	must(t, os.Chmod(file, 0o600), Apply(t.Context(), dir, gid, true))
	expect(t, dir, map[string]string{"file": "600" + owner})
	must(t, Apply(t.Context(), dir, gid, false))
	expect(t, dir, map[string]string{"file": "660" + owner})
}
