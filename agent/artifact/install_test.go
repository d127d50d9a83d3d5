//go:build unix

package artifact

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
)

// With chown, the task's user owns the artifact and the directories created for it.
func TestChownDuringFetch(t *testing.T) {
	w := newHarness(t)
	if os.Getuid() == 0 {
		w.place.UID, w.place.GID = 1234, 2345
	}
	w.files["/a"] = []byte("1")
	a := cluster.Artifact{GetterSource: w.server.URL + "/a", RelativeDest: "local/x/y", Chown: true}
	if err := New(w.config).Fetch(t.Context(), a, w.place, nil); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"local/x", "local/x/y", "local/x/y/a"} {
		info, err := os.Stat(filepath.Join(w.place.Root, "web", name))
		if err != nil {
			t.Fatal(err)
		}
		if s := info.Sys().(*syscall.Stat_t); int(s.Uid) != w.place.UID || int(s.Gid) != w.place.GID {
			t.Errorf("%s is owned by %d:%d, want %d:%d", name, s.Uid, s.Gid, w.place.UID, w.place.GID)
		}
	}
}

func TestChownAfterFetch(t *testing.T) {
	testhost.NeedsRoot(t)
	w := newHarness(t)
	w.files["/a"] = []byte("1")
	a, fetcher := cluster.Artifact{GetterSource: w.server.URL + "/a", RelativeDest: "local/x/y", Chown: true}, New(w.config)
	imageUser := w.place
	imageUser.UID, imageUser.GID = 1234, 2345
	start := func() {
		t.Helper()
		if err := errors.Join(fetcher.Fetch(t.Context(), a, w.place, nil), fetcher.Chown(a, imageUser)); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(uid uint32, names ...string) {
		t.Helper()
		for _, name := range names {
			var stat syscall.Stat_t
			if err := syscall.Stat(filepath.Join(w.place.Root, "web", name), &stat); err != nil || stat.Uid != uid {
				t.Errorf("%s belongs to %d, want %d: %v", name, stat.Uid, uid, err)
			}
		}
	}
	start()
	expect(1234, "local/x", "local/x/y", "local/x/y/a")
	expect(0, ".", "local")
	if err := os.Chown(filepath.Join(w.place.Root, "web/local/x/y/a"), 7, 7); err != nil {
		t.Fatal(err)
	}
	start()
	expect(7, "local/x/y/a")
	if requests := w.requests.Load(); requests != 1 {
		t.Errorf("the artifact was downloaded %d times, want once", requests)
	}
}

// Files replace files, but a non-empty directory is never removed.
func TestInstallMergesWithExistingFiles(t *testing.T) {
	w := newHarness(t)
	put := func(name, text string) {
		t.Helper()
		name = filepath.Join(w.place.Root, "web/local", name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	put("conf/old", "1")
	put("conf/new", "2")
	put("data/a", "3")
	w.files["/x.zip"] = zipOf(t, map[string]string{"conf/new": "4", "conf/sub/b": "5"})
	w.files["/data"] = []byte("6")
	if err := w.fetch("/x.zip", "any", ""); err != nil {
		t.Fatal(err)
	}
	if err := w.fetch("/data", "any", ""); err == nil {
		t.Error("a file replaced a non-empty directory, want an error")
	}
	w.expectFiles("local/conf/old=1", "local/conf/new=4", "local/conf/sub/b=5", "local/data/a=3")
}

// The secrets directory may be in memory, so its artifacts must be staged there.
func TestSecretsAreStagedInSecretsDirectory(t *testing.T) {
	w := newHarness(t)
	w.files["/key"] = []byte("1")
	if err := w.fetch("/key", "file", "secrets/key"); err != nil {
		t.Fatal(err)
	}
	w.expectFiles("secrets/key=1")
	root, err := os.OpenRoot(w.place.Root)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	p, err := newInstaller(root, source{}, cluster.Artifact{RelativeDest: "secrets/key"}, w.place)
	if err != nil || filepath.Dir(p.stagingDir) != "web/secrets" {
		t.Errorf("staging directory = %s, %v; want it in web/secrets", p.stagingDir, err)
	}
	if err := p.noSpaceError(syscall.ENOSPC); !strings.Contains(err.Error(), "resources { secrets = … }") {
		t.Error(err)
	}
}
