// This file detects which files have changed since they were copied.
//
// A write through mmap updates ctime only if it is the first to a clean page. An unchanged ctime
// therefore proves something only if it predates a sync that preceded the copy, and only on some file
// systems. On the others, the content is compared; on NFS, incremental backups do so only once (nfs.go).

package treecopy

import (
	"context"
	"io/fs"
	"os"
	"path"
	"time"

	"github.com/cluster/cluster/internal/files/fstree"
)

// ctimeGranularity is an upper bound for the resolution of timestamps, plus the lag of their clock.
const ctimeGranularity = 1100 * time.Millisecond

// SyncPoint is a flush of a tree's file system. The zero value vouches for no file.
type SyncPoint struct {
	started time.Time
	device  uint64
	tracked bool // see fstree.TracksMappedWrites
}

// NewSyncPoint flushes the file system of dir.
func NewSyncPoint(dir string) (SyncPoint, error) {
	top, err := fstree.Open(dir)
	if err != nil {
		return SyncPoint{}, err
	}
	defer top.Close()
	info, err := top.Stat()
	if err != nil {
		return SyncPoint{}, err
	}
	var e Entry
	e.SetStat(info)
	p := SyncPoint{time.Now(), e.ID.device, fstree.TracksMappedWrites(top)}
	return p, SyncFilesystem(dir)
}

// Stamp returns the stamp of a file whose metadata was read after the flush, and before its content.
func (p SyncPoint) Stamp(e *Entry) Stamp {
	started := min(p.started.UnixNano(), time.Now().UnixNano()-int64(time.Since(p.started))) // the clock may have been set back
	return Stamp{
		ID: e.ID, version: e.version, IsDir: e.version.mode.IsDir(),
		Recent:      p.started.IsZero() || e.version.ctime > started-int64(ctimeGranularity),
		NeedsDigest: e.version.mode.IsRegular() && (!p.tracked || e.ID.device != p.device),
	}
}

// Stat returns a file's stamp without opening it, and whether it has several names.
func (p SyncPoint) Stat(root *os.Root, name string) (now Stamp, multiLink bool, err error) {
	info, err := fstree.Lstat(root, name)
	if err != nil {
		return Stamp{}, false, err
	}
	var e Entry
	e.SetStat(info)
	return p.Stamp(&e), e.Links > 1, nil
}

// fileVersion is the metadata that reveals changes. Not every file system has a real ctime.
type fileVersion struct {
	size     int64
	ctime    int64 // in Unix nanoseconds
	mode     fs.FileMode
	uid, gid uint32
}

// Stamp detects changes to a file.
type Stamp struct {
	ID      Inode
	version fileVersion
	Recent  bool // changed so recently that another change could leave ctime the same
	IsDir   bool
	// NeedsDigest is set if the content can change while the metadata stays the same. The caller then
	// sets Digest from the bytes that it has copied.
	NeedsDigest bool
	Digest      Digest
}

// SameMetadata reports whether the file's metadata has certainly not changed since s was taken.
func (s Stamp) SameMetadata(now Stamp) bool {
	return !s.Recent && s.ID == now.ID && s.version == now.version
}

// SameContent reports whether a file with the same metadata certainly has the content that was copied.
// It reads the file if necessary, and reports false if that fails.
func (s Stamp) SameContent(ctx context.Context, root *os.Root, name string) bool {
	if !s.NeedsDigest {
		return true
	}
	e, digest, err := readDigest(ctx, root, name, false)
	return err == nil && e.version == s.version && digest == s.Digest
}

// WasRemoved reports whether a previously copied file must be removed. It reports false if the
// parent directory is also gone or is now a symlink: the file was removed with it, and the
// symlink's target has its own files.
func WasRemoved(name string, next map[string]Stamp) bool {
	_, ok := next[name]
	return !ok && next[path.Dir(name)].IsDir
}

// ChangeTime returns when the file or its metadata last changed.
func (e *Entry) ChangeTime() time.Time { return time.Unix(0, e.version.ctime) }
