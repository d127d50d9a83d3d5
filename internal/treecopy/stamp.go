// This file detects which files have changed since they were copied.

package treecopy

import (
	"archive/tar"
	"os"
	"path"
	"time"

	"github.com/cluster/cluster/internal/fstree"
)

// Stamp detects changes to a file.
type Stamp struct {
	ID     Inode
	size   int64
	ctime  int64
	Recent bool // changed so recently that another change could leave ctime the same
	IsDir  bool
}

// Stamp returns the file's current stamp.
func (e *Entry) Stamp() Stamp {
	recent := time.Since(time.Unix(0, e.ctime)) < ctimeGranularity
	return Stamp{ID: e.ID, size: e.Size, ctime: e.ctime, Recent: recent, IsDir: e.Kind == tar.TypeDir}
}

// WasRemoved reports whether a previously copied file must be removed. It reports false if the
// parent directory is also gone or is now a symlink: the file was removed with it, and the
// symlink's target has its own files.
func WasRemoved(name string, next map[string]Stamp) bool {
	_, ok := next[name]
	return !ok && next[path.Dir(name)].IsDir
}

// Unchanged reports whether the file has certainly not changed since s was taken.
func (s Stamp) Unchanged(now Stamp) bool {
	return !s.Recent && s.ID == now.ID && s.size == now.size && s.ctime == now.ctime
}

// ChangeTime returns when the file or its metadata last changed.
func (e *Entry) ChangeTime() time.Time { return time.Unix(0, e.ctime) }

// StatStamp returns a file's stamp without opening it, which is enough for most files. Directories
// get no stamp.
func StatStamp(root *os.Root, name string) (now Stamp, multiLink, isDir bool, err error) {
	info, err := fstree.Lstat(root, name)
	if err != nil || info.IsDir() {
		return Stamp{}, false, err == nil, err
	}
	var f Entry
	f.SetStat(info)
	now = Stamp{ID: f.ID, ctime: f.ctime, Recent: time.Since(time.Unix(0, f.ctime)) < ctimeGranularity}
	if info.Mode().IsRegular() {
		now.size = info.Size()
	}
	return now, f.Links > 1, false, nil
}

// ctimeGranularity is an upper bound for the resolution of file system timestamps.
const ctimeGranularity = time.Second
