package container

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// newRootFS returns a root with the given files, each of which contains its name.
func newRootFS(t *testing.T, files ...string) (r rootFS, dir string) {
	t.Helper()
	dir = t.TempDir()
	writeFiles(t, dir, files...)
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fd) })
	return rootFS{fd: fd}, dir
}

func writeFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o750), os.WriteFile(file, []byte(name), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

func entryNames(dir string) (names []string) {
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names
}

func TestPopulateVolumeKeepsMetadata(t *testing.T) {
	r, image := newRootFS(t, "data/inner/file")
	volume, mtime := t.TempDir(), time.Unix(1e9, 0)
	at := func(name string) string { return filepath.Join(image, "data", name) }
	err := errors.Join(os.Symlink("inner/file", at("link")), os.Link(at("inner/file"), at("hard")), unix.Mkfifo(at("pipe"), 0o640), os.Chmod(at("inner/file"), 0o755|os.ModeSetuid),
		os.Chtimes(at("inner/file"), mtime, mtime), os.Chtimes(at("inner"), mtime, mtime), os.Chmod(at(""), 0o710), os.Chtimes(at(""), mtime, mtime))
	if err != nil {
		t.Fatal(err)
	}
	names := []string{"", "inner", "inner/file"}
	for _, name := range names {
		if err := unix.Setxattr(at(name), "user.note", []byte("x"), 0); err != nil {
			t.Skip("the temporary directory has no extended attributes: ", err)
		}
	}
	if stillEmpty, err := r.populateVolume(volume, "/data"); stillEmpty || err != nil {
		t.Fatal(stillEmpty, err)
	}
	describe := func(name string) string {
		var st unix.Stat_t
		err := unix.Lstat(name, &st)
		note, _ := unix.Lgetxattr(name, "user.note", nil)
		return fmt.Sprintf("mode %o, %d links, modified %v, note %d, %v", st.Mode, st.Nlink, st.Mtim, note, err)
	}
	for _, name := range append(names, "link", "hard", "pipe") {
		if got, want := describe(filepath.Join(volume, name)), describe(at(name)); got != want {
			t.Errorf("%q: %s, want %s", name, got, want)
		}
	}
}

func TestConcurrentStartsSeeWholeVolume(t *testing.T) {
	var files []string
	for i := range 200 {
		files = append(files, fmt.Sprint("data/", i))
	}
	r, _ := newRootFS(t, files...)
	volume := t.TempDir()
	var starts sync.WaitGroup
	for range 4 {
		starts.Go(func() {
			if _, err := r.populateVolume(volume, "/data"); err != nil || len(entryNames(volume)) != len(files) {
				t.Errorf("got %d entries, %v; want %d", len(entryNames(volume)), err, len(files))
			}
		})
	}
	starts.Wait()
}

func TestInterruptedCopyIsCompleted(t *testing.T) {
	r, _ := newRootFS(t, "data/a", "data/b")
	for name, c := range map[string]struct{ left, want string }{
		"while copying":        {partialCopyDir + "/a", "a b"},
		"while moving":         {"a " + completeCopyDir + "/b", "a b"},
		"written to meanwhile": {"own " + partialCopyDir + "/a", "own"},
		"in use":               {"own", "own"},
	} {
		volume := t.TempDir()
		writeFiles(t, volume, strings.Fields(c.left)...)
		_, err := r.populateVolume(volume, "/data")
		if got := strings.Join(entryNames(volume), " "); err != nil || got != c.want {
			t.Errorf("%s: %q, %v; want %q", name, got, err, c.want)
		}
	}
}

// stageFiles returns a stage function that writes before, calls meanwhile on its first call, and
// writes after.
func stageFiles(before string, meanwhile func(), after string) func(string) (bool, error) {
	once := sync.OnceFunc(meanwhile)
	return func(staging string) (bool, error) {
		write := func(names string) (err error) {
			for _, name := range strings.Fields(names) {
				err = errors.Join(err, os.WriteFile(filepath.Join(staging, name), nil, 0o600))
			}
			return err
		}
		err := write(before)
		once()
		return true, errors.Join(err, write(after))
	}
}

func TestNodesPopulateSharedVolumeAtOnce(t *testing.T) {
	otherNode := func(stage func(string) (bool, error)) func(*testing.T, string) {
		return func(t *testing.T, volume string) {
			populating.Clear() // another node does not share this process's locks
			if _, err := Populate(volume, stage); err != nil {
				t.Errorf("the other node: %v", err)
			}
		}
	}
	leaves := func(names ...string) func(*testing.T, string) {
		return func(t *testing.T, volume string) { writeFiles(t, volume, names...) }
	}
	for name, c := range map[string]struct {
		meanwhile func(t *testing.T, volume string)
		want      string
	}{
		"finishes first":         {otherNode(stageFiles("x", func() {}, "y")), "x y"},
		"has an empty directory": {otherNode(stageFiles("", func() {}, "")), "a b"},
		"has no directory":       {otherNode(func(string) (bool, error) { return false, nil }), "a b"},
		"is still copying":       {leaves(newPartialName() + "/x"), "a b"},
		"is publishing":          {leaves("x", completeCopyDir+"/y"), "x y"},
		"runs its task":          {leaves("own"), "own"},
	} {
		t.Run(name, func(t *testing.T) {
			volume := t.TempDir()
			_, err := Populate(volume, stageFiles("a", func() { c.meanwhile(t, volume) }, "b"))
			if got := strings.Join(entryNames(volume), " "); err != nil || got != c.want {
				t.Errorf("got %q, %v; want %q", got, err, c.want)
			}
		})
	}
}

// A copy to an unreachable share does not return. The test deadlocks if another volume waits for it.
func TestBlockedCopyBlocksNoOtherVolume(t *testing.T) {
	populateOthers := func() {
		for range 256 {
			if _, err := Populate(t.TempDir(), func(string) (bool, error) { return false, nil }); err != nil {
				t.Error(err)
			}
		}
	}
	if _, err := Populate(t.TempDir(), stageFiles("", populateOthers, "")); err != nil {
		t.Error(err)
	}
}

// Another user of the volume cannot make the copy move files from or to another directory.
func TestPopulateVolumeStaysInsideVolume(t *testing.T) {
	r, _ := newRootFS(t, "data/a")
	for _, name := range []string{partialCopyDir, completeCopyDir} {
		volume, outside := t.TempDir(), t.TempDir()
		writeFiles(t, outside, "own")
		if err := os.Symlink(outside, filepath.Join(volume, name)); err != nil {
			t.Fatal(err)
		}
		_, err := r.populateVolume(volume, "/data")
		if got := strings.Join(entryNames(outside), " "); err != nil || got != "own" {
			t.Errorf("with a link at %s, the other directory has %q: %v; want it unchanged", name, got, err)
		}
	}
}
