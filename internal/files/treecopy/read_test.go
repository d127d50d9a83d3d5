package treecopy

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"testing"
)

func TestInterruptedListingIsNotARemovedDirectory(t *testing.T) {
	for name, c := range map[string]struct {
		interruptions int
		removed       bool
		entries       int
	}{
		"interrupted twice":  {interruptions: 2, entries: 2},
		"always interrupted": {interruptions: 100},
		"removed":            {interruptions: 1, removed: true},
	} {
		t.Run(name, func(t *testing.T) {
			root, err := os.OpenRoot(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			defer root.Close()
			if err := errors.Join(root.MkdirAll("dir/a", 0o700), root.Mkdir("dir/b", 0o700)); err != nil {
				t.Fatal(err)
			}
			entries, err := readDirSorted(root, "dir", func(dir *os.File, n int) ([]fs.DirEntry, error) {
				if c.interruptions--; c.interruptions < 0 {
					return dir.ReadDir(n)
				}
				first, err := dir.ReadDir(1)
				if c.removed {
					err = root.RemoveAll("dir")
				}
				return first, errors.Join(err, syscall.ENOENT)
			})
			if len(entries) != c.entries || (err == nil) != (c.entries > 0) || errors.Is(err, fs.ErrNotExist) != c.removed {
				t.Errorf("got %d entries and the error %v", len(entries), err)
			}
		})
	}
}
