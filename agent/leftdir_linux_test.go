package agent

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/container"
)

// onDisk has f meet a disk of its own at the path, of that many bytes. It says what f says.
func onDisk(t *testing.T, path, size string, f func() error) error {
	t.Helper()
	needsRoot(t)
	if err := container.Able(); err != nil {
		t.Skip(err)
	}
	var err error
	container.Apart(func() {
		if err = unix.Unshare(unix.CLONE_NEWNS); err != nil {
			return
		}
		if err = errors.Join(unix.Mount("", "/", "", unix.MS_PRIVATE|unix.MS_REC, ""), unix.Mount("disk", path, "tmpfs", 0, "size="+size)); err != nil {
			return
		}
		err = errors.Join(f(), unix.Unmount(path, 0))
	})
	return err
}

// TestASecondDepartureIsInterrupted while what is kept of the first is removed.
func TestASecondDepartureIsInterrupted(t *testing.T) {
	dir := dataDir(t.TempDir())
	for _, folder := range []string{dir.server(), filepath.Join(dir.left(), "server", "raft")} {
		if err := os.MkdirAll(folder, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	err := errors.Join(os.WriteFile(dir.leftRecord(), []byte("{}"), 0o600), os.WriteFile(filepath.Join(dir.server(), "new"), nil, 0o600), dir.beginLeaving(cluster.ID{8}, time.Now()))
	if err != nil {
		t.Fatal(err)
	}
	err = onDisk(t, filepath.Join(dir.left(), "server", "raft"), "1m", func() error {
		if dir.finishLeaving() == nil {
			t.Error("nothing stops it")
		}
		return nil
	})
	if err := errors.Join(err, dir.finishLeaving()); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(filepath.Join(dir.left(), "server", "new")); err != nil {
		t.Error(err)
	}
}

// TestANodeLeavesWithADiskOfItsOwn, twice: the folder stays where it is, and what it has of the last departure is in one folder there.
func TestANodeLeavesWithADiskOfItsOwn(t *testing.T) {
	dir := dataDir(t.TempDir())
	if err := os.Mkdir(dir.allocs(), 0o700); err != nil {
		t.Fatal(err)
	}
	err := onDisk(t, dir.allocs(), "1m", func() error {
		for _, word := range []string{"one", "two"} {
			err := errors.Join(os.WriteFile(filepath.Join(dir.allocs(), word), nil, 0o600), dir.beginLeaving(cluster.ID{8}, time.Now()), dir.finishLeaving())
			if err != nil {
				return err
			}
			there, err := filepath.Glob(filepath.Join(dir.allocs(), "*"))
			kept, wrong := filepath.Glob(filepath.Join(aside(dir.allocs()), "*"))
			if err := errors.Join(err, wrong); err != nil {
				return err
			}
			if !slices.Equal(there, []string{aside(dir.allocs())}) || !slices.Equal(kept, []string{filepath.Join(aside(dir.allocs()), word)}) {
				t.Errorf("after departure %s there are %q and %q", word, there, kept)
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
