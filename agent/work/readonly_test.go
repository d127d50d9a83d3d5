//go:build unix

package work

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
)

// Root ignores file modes, so the tests in this file detect a fault only as an ordinary user.

// removeAtCleanup removes a temporary directory that may contain read-only directories.
func removeAtCleanup(t *testing.T, dir string) string {
	t.Cleanup(func() {
		if err := fstree.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

func chmodAll(t *testing.T, mode fs.FileMode, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
	}
}

func wantPerm(t *testing.T, path string, want fs.FileMode) {
	t.Helper()
	info, err := os.Lstat(path)
	if err != nil {
		t.Fatal(err)
	}
	if got := info.Mode().Perm(); got != want {
		t.Errorf("%s has mode %v, want %v", path, got, want)
	}
}

func wantRemoved(t *testing.T, path string) {
	t.Helper()
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%s was not removed: %v", path, err)
	}
}

// writeModuleCache creates a read-only tree at dir, as the go command does.
func writeModuleCache(t *testing.T, dir string) {
	t.Helper()
	writeTestFile(t, dir+"/mod/go.mod", "module")
	chmodAll(t, 0o555, dir+"/mod", dir)
}

func TestGCRemovesReadOnlyDirectories(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		removeAtCleanup(t, w.dir)
		n := w.start(0)
		defer n.stop()
		alloc := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Second)
		dir := string(n.node.allocDir(alloc.ID))
		writeModuleCache(t, dir+"/web/local/cache")
		w.putAlloc(alloc, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(time.Minute)
		if err := n.node.gcAlloc(alloc.ID); err != nil {
			t.Fatal(err)
		}
		wantRemoved(t, dir)
	})
}

func TestStickyDiskKeepsReadOnlyDirectories(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		removeAtCleanup(t, w.dir)
		n := w.start(0)
		defer n.stop()
		first := w.putAlloc(testAlloc(1, cluster.JobTypeService, stickyDisk(false), "web"), nil)
		sleep(time.Second)
		second := stickyReplacement(2, first, false, "web")
		from, to := string(n.node.allocDir(first.ID)), string(n.node.allocDir(second.ID))
		writeModuleCache(t, from+"/alloc/data/cache")
		writeModuleCache(t, from+"/web/local/cache")
		writeTestFile(t, to+"/web/local/cache/artifact", "new") // forces a merge
		chmodAll(t, 0o500, from+"/alloc/data")
		chmodAll(t, 0, from+"/web/local", from+"/web")
		w.putAlloc(first, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		w.putAlloc(second, nil)
		sleep(time.Minute)
		wantFile(t, to+"/alloc/data/cache/mod/go.mod", "module")
		wantFile(t, to+"/web/local/cache/mod/go.mod", "module")
		wantFile(t, to+"/web/local/cache/artifact", "new")
		wantPerm(t, to+"/alloc/data", 0o500)
		wantPerm(t, to+"/web/local/cache/mod", 0o555)
	})
}

func TestMigratedDiskKeepsReadOnlyDirectories(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		removeAtCleanup(t, w.dir)
		source := removeAtCleanup(t, t.TempDir())
		writeModuleCache(t, source+"/alloc/data/cache")
		writeModuleCache(t, source+"/dropped/local/cache") // stays in the staging directory
		chmodAll(t, 0o500, source+"/alloc/data")
		var archive bytes.Buffer
		if err := allocfs.Pack(&archive, source, []string{"alloc/data", "dropped/local"}, true); err != nil {
			t.Fatal(err)
		}
		w.remoteDisk = func(cluster.ID) (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(archive.Bytes())), nil }
		previous := testAlloc(1, cluster.JobTypeService, stickyDisk(true), "web")
		previous.NodeID, previous.NodeName, previous.ClientStatus = cluster.ID{8}, "n8", cluster.ClientComplete
		previous.TaskStates = []cluster.TaskState{{Name: "web", StartedAt: 1}}
		w.allocs[previous.ID] = previous
		n := w.start(0)
		defer n.stop()
		next := w.putAlloc(stickyReplacement(2, previous, true, "web"), nil)
		sleep(time.Minute)
		dir := string(n.node.allocDir(next.ID))
		wantFile(t, dir+"/alloc/data/cache/mod/go.mod", "module")
		wantPerm(t, dir+"/alloc/data", 0o500)
		wantRemoved(t, dir+"/.arriving")
	})
}

func TestEvictionRemovesReadOnlyDirectories(t *testing.T) {
	dir := removeAtCleanup(t, t.TempDir())
	caches := []string{dir + "/alloc/data", dir + "/web/local", dir + "/web/secrets/cache"}
	for _, cache := range caches {
		writeModuleCache(t, cache)
	}
	writeTestFile(t, dir+"/alloc/logs/web.stdout.0", "output")
	chmodAll(t, 0, dir+"/web/secrets", dir+"/web")
	if err := allocfs.Dir(dir).RemoveTaskData([]string{"web"}); err != nil {
		t.Fatal(err)
	}
	wantPerm(t, dir+"/web", 0)
	chmodAll(t, 0o700, dir+"/web", dir+"/web/secrets")
	for _, cache := range caches {
		wantRemoved(t, cache)
	}
	wantFile(t, dir+"/alloc/logs/web.stdout.0", "output")
}

func TestPayloadReplacesReadOnlyDirectory(t *testing.T) {
	dir := allocfs.Dir(removeAtCleanup(t, t.TempDir()))
	writeModuleCache(t, dir.Local("web")+"/input")
	chmodAll(t, 0o500, dir.Local("web"))
	if err := dir.WritePayload("web", "input", "", []byte("payload")); err != nil {
		t.Fatal(err)
	}
	wantFile(t, dir.Local("web")+"/input", "payload")
	wantPerm(t, dir.Local("web"), 0o500)
}

func TestTemplateIsReplacedInReadOnlyDirectory(t *testing.T) {
	dir := removeAtCleanup(t, t.TempDir())
	writeTestFile(t, dir+"/conf/app", "old")
	writeModuleCache(t, dir+"/conf/.app.new")
	chmodAll(t, 0o555, dir+"/conf")
	root, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	if err := allocfs.ReplaceIn(root, "conf/app", []byte("new"), allocfs.Ownership{Mode: 0o644, UID: -1, GID: -1}); err != nil {
		t.Fatal(err)
	}
	wantFile(t, dir+"/conf/app", "new")
	wantPerm(t, dir+"/conf", 0o555)
}
