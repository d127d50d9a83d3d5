package volume

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// Root ignores file modes, so most tests in this file detect a fault only as an ordinary user.

// tempDir is t.TempDir for a tree that may contain read-only directories.
func tempDir(t *testing.T) string {
	dir := t.TempDir()
	t.Cleanup(func() { noErrors(t, fstree.RemoveAll(dir)) })
	return dir
}

func noErrors(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// writeReadOnlyTree fills dir with read-only files and directories, and makes dir read-only too.
func writeReadOnlyTree(t *testing.T, dir, content string) {
	t.Helper()
	noErrors(t, os.MkdirAll(dir+"/cache/mod", 0o755), os.WriteFile(dir+"/cache/mod/file", []byte(content), 0o600))
	for _, name := range []string{"/cache/mod/file", "/cache/mod"} {
		if err := unix.Setxattr(dir+name, "user.note", []byte(content), 0); !errors.Is(err, unix.ENOTSUP) {
			noErrors(t, err)
		}
	}
	noErrors(t, os.Chmod(dir+"/cache/mod/file", 0o444), os.Chmod(dir+"/cache/mod", 0o555), os.Chmod(dir+"/cache", 0o500), os.Chmod(dir, 0o550))
}

// changeTimes lists the ctime of every file in dir. Even a chmod that is undone changes it.
func changeTimes(t *testing.T, dir string) (times string) {
	t.Helper()
	noErrors(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		var stat unix.Stat_t
		err = errors.Join(err, unix.Lstat(path, &stat))
		times += fmt.Sprintln(path, stat.Ctim)
		return err
	}))
	return times
}

func wantSameTree(t *testing.T, got, want string) {
	t.Helper()
	if got, want := describeTree(t, got), describeTree(t, want); got != want {
		t.Fatalf("got\n%s\nwant\n%s", got, want)
	}
}

func wantMode(t *testing.T, path string, want fs.FileMode) {
	t.Helper()
	info, err := os.Lstat(path)
	noErrors(t, err)
	if got := info.Mode().Perm(); got != want {
		t.Errorf("%s has mode %v, want %v", path, got, want)
	}
}

func wantEntries(t *testing.T, dir string, want int) {
	t.Helper()
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != want {
		t.Errorf("%s contains %v (%v), want %d entries", dir, entries, err, want)
	}
}

// forEachVolumeKind runs test with an empty volume that the cluster created, and with a registered
// one.
func forEachVolumeKind(t *testing.T, test func(*testing.T, *Manager, cluster.Volume)) {
	for _, kind := range []string{"created", "registered"} {
		t.Run(kind, func(t *testing.T) {
			m, request := openManager(t, tempDir(t)), volumeRequest(1, "data")
			if kind == "registered" {
				request.HostPath = tempDir(t)
			}
			v, err := m.Create(request)
			noErrors(t, err)
			test(t, m, v)
		})
	}
}

func TestRemoveVolumeWithReadOnlyDirectories(t *testing.T) {
	m, outside := openManager(t, tempDir(t)), tempDir(t)
	v, err := m.Create(volumeRequest(1, "data"))
	noErrors(t, err, os.Symlink(outside, v.HostPath+"/link"), os.Chmod(outside, 0o500))
	writeReadOnlyTree(t, v.HostPath, "old")
	noErrors(t, os.Chmod(v.HostPath+"/cache", 0), os.Chmod(v.HostPath, 0))
	noErrors(t, m.Remove(v.ID))
	wantEntries(t, m.dir, 0)
	wantMode(t, outside, 0o500)
}

func TestOpenRemovesReadOnlyLeftovers(t *testing.T) {
	forEachVolumeKind(t, func(t *testing.T, m *Manager, v cluster.Volume) {
		staging, _ := m.stagingDir(v)
		for _, dir := range []string{staging, filepath.Join(m.dir, newPrefix+"a"), filepath.Join(m.dir, removedPrefix+"b")} {
			writeReadOnlyTree(t, dir, "old")
		}
		noErrors(t, m.updateMetadata(v.ID, func(r *volumeMeta) { r.Filling = true }), os.Chmod(v.HostPath, 0o500))
		openManager(t, m.dir)
		if _, err := os.Lstat(staging); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the staging directory was not removed: %v", err)
		}
		wantEntries(t, m.dir, 1)
		wantMode(t, v.HostPath, 0o500)
	})
}

func TestRestoreReplacesReadOnlyTree(t *testing.T) {
	source := tempDir(t)
	writeReadOnlyTree(t, source, "new")
	before := changeTimes(t, source)
	var backup bytes.Buffer
	_, err := Write(t.Context(), &backup, source)
	noErrors(t, err)
	if changeTimes(t, source) != before {
		t.Error("the backup modified its source")
	}
	forEachVolumeKind(t, func(t *testing.T, m *Manager, v cluster.Volume) {
		writeReadOnlyTree(t, v.HostPath, "old")
		noErrors(t, os.Chmod(v.HostPath, 0o500))
		old := describeTree(t, v.HostPath)
		_, err := m.Restore(t.Context(), v.ID, bytes.NewReader(backup.Bytes()[:backup.Len()-1]), true)
		wantError(t, err, cluster.CodeInvalid, "it is truncated")
		if got := describeTree(t, v.HostPath); got != old {
			t.Errorf("after a failed restore, got\n%s\nwant\n%s", got, old)
		}
		_, err = m.Restore(t.Context(), v.ID, bytes.NewReader(backup.Bytes()), true)
		noErrors(t, err)
		wantSameTree(t, v.HostPath, source)
	})
}

// A backup that root made can contain directories that their owner cannot enter.
func TestRestoreInaccessibleDirectories(t *testing.T) {
	var backup bytes.Buffer
	w := newStreamWriter(&backup)
	noErrors(t, w.writeMagic(Info{}),
		w.WriteHeader(&treecopy.Entry{Path: ".", Kind: tar.TypeDir, Mode: 0o700}, nil),
		w.WriteHeader(&treecopy.Entry{Path: "locked", Kind: tar.TypeDir}, nil),
		w.WriteHeader(&treecopy.Entry{Path: "locked/file", Kind: tar.TypeReg}, nil))
	_, err := w.writeTrailer()
	noErrors(t, err)
	forEachVolumeKind(t, func(t *testing.T, m *Manager, v cluster.Volume) {
		for range 2 { // the second restore replaces the result of the first
			_, err := m.Restore(t.Context(), v.ID, bytes.NewReader(backup.Bytes()), true)
			noErrors(t, err)
			wantMode(t, v.HostPath+"/locked", 0)
		}
		noErrors(t, os.Chmod(v.HostPath+"/locked", 0o700))
		wantMode(t, v.HostPath+"/locked/file", 0)
	})
}

func TestRestoreRegisteredVolumeInUnreadableParent(t *testing.T) {
	var backup bytes.Buffer
	_, err := Write(t.Context(), &backup, t.TempDir())
	m, parent, request := openManager(t, t.TempDir()), tempDir(t), volumeRequest(1, "data")
	request.HostPath = parent + "/data"
	noErrors(t, err, os.Mkdir(request.HostPath, 0o700), os.Chmod(parent, 0o100))
	v, err := m.Create(request)
	noErrors(t, err)
	_, err = m.Restore(t.Context(), v.ID, &backup, false)
	noErrors(t, err)
}

func TestSnapshotAndMoveTrackReadOnlyTree(t *testing.T) {
	m, target := openManager(t, tempDir(t)), tempDir(t)
	v, err := m.Create(volumeRequest(1, "data"))
	noErrors(t, err)
	snapshot, err := m.Copy(v)
	noErrors(t, err)
	source, copyID := new(SyncSender), ""
	update := func() {
		t.Helper()
		before := changeTimes(t, v.HostPath)
		noErrors(t, snapshot.Update(t.Context()))
		wantSameTree(t, snapshot.Dir(), v.HostPath)
		var stream bytes.Buffer
		_, err := source.Write(t.Context(), &stream, v.HostPath, copyID)
		noErrors(t, err)
		copyID, _, err = ApplySync(t.Context(), &stream, target, copyID)
		noErrors(t, err)
		wantSameTree(t, target, v.HostPath)
		if changeTimes(t, v.HostPath) != before {
			t.Error("the source volume was modified")
		}
	}
	writeReadOnlyTree(t, v.HostPath, "old")
	update()

	dir := v.HostPath + "/cache/mod"
	noErrors(t, os.Chmod(dir, 0o700), os.WriteFile(dir+"/added", nil, 0o400), os.Remove(dir+"/file"), os.Chmod(dir, 0o500))
	update()

	copyID = "" // a full stream first clears the target
	update()

	noErrors(t, os.Chmod(v.HostPath, 0o700), fstree.RemoveAll(v.HostPath+"/cache"), os.Chmod(v.HostPath, 0o500))
	update()

	noErrors(t, snapshot.Close())
	wantEntries(t, m.dir, 1)
}

// A sender that runs as root can read directories with mode 0000, which the receiver cannot enter.
// The test sets that mode on the receiver's copy only, so that any user can read the source.
func TestMoveUpdatesFilesBelowInaccessibleDirectories(t *testing.T) {
	from, to := tempDir(t), tempDir(t)
	noErrors(t, os.MkdirAll(from+"/a/sub", 0o700), os.MkdirAll(from+"/b/sub", 0o700), os.Mkdir(from+"/c", 0o700),
		os.WriteFile(from+"/a/sub/changed", nil, 0o600), os.WriteFile(from+"/b/sub/target", nil, 0o600), os.Link(from+"/b/sub/target", from+"/c/link"))
	source, copyID := new(SyncSender), ""
	send := func() {
		t.Helper()
		var stream bytes.Buffer
		_, err := source.Write(t.Context(), &stream, from, copyID)
		noErrors(t, err)
		copyID, _, err = ApplySync(t.Context(), &stream, to, copyID)
		noErrors(t, err)
	}
	send()
	for name, m := range source.sent[copyID] { // recently changed files would all be sent again
		m.Recent = false
		source.sent[copyID][name] = m
	}
	noErrors(t, os.Chmod(to+"/a", 0), os.Chmod(to+"/b", 0))
	noErrors(t, os.WriteFile(from+"/a/sub/changed", []byte("new"), 0o600), os.Rename(from+"/c", from+"/d"))
	send()
	wantSameTree(t, to, from)
}
