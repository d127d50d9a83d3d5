// This file implements local snapshots of a volume that is in use.

package volume

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/internal/fstree"
	"github.com/cluster/cluster/cluster"
)

// Copy is a local snapshot of a volume, which can be read while tasks keep writing to the volume.
// It is first made while tasks run, and then updated while they are briefly paused. The update
// copies only what has changed.
type Copy struct {
	from, to string
	stamps   map[string]fileStamp // the files copied so far, by path
	skipped  []string             // device files that this process may not create
}

// fileStamp detects changes to a file.
type fileStamp struct {
	id     inode
	size   int64
	ctime  int64
	recent bool // changed so recently that another change could leave ctime the same
	isDir  bool
}

// wasRemoved reports whether a previously copied file must be removed. It reports false if the
// parent directory is also gone or is now a symlink: the file was removed with it, and the
// symlink's target has its own files.
func wasRemoved(name string, next map[string]fileStamp) bool {
	_, ok := next[name]
	return !ok && next[path.Dir(name)].isDir
}

// unchanged reports whether the file has certainly not changed since s was taken.
func (s fileStamp) unchanged(now fileStamp) bool {
	return !s.recent && s.id == now.id && s.size == now.size && s.ctime == now.ctime
}

// statStamp returns a file's stamp without opening it, which is enough for most files. Directories
// get no stamp.
func statStamp(root *os.Root, name string) (now fileStamp, multiLink, isDir bool, err error) {
	info, err := root.Lstat(name)
	if err != nil || info.IsDir() {
		return fileStamp{}, false, err == nil, err
	}
	var f fileEntry
	f.setStat(info)
	now = fileStamp{id: f.id, ctime: f.ctime, recent: time.Since(time.Unix(0, f.ctime)) < ctimeGranularity}
	if info.Mode().IsRegular() {
		now.size = info.Size()
	}
	return now, f.links > 1, false, nil
}

// ctimeGranularity is an upper bound for the resolution of file system timestamps.
const ctimeGranularity = time.Second

// Copy prepares an empty snapshot of the volume. Update fills it, and Close removes it.
func (m *Manager) Copy(v cluster.Volume) (*Copy, error) {
	if free, used := freeBytes(m.dir), diskUsage(v.HostPath); free >= 0 && free < used+used/10 {
		return nil, cluster.Errorf(cluster.CodeRejected, "copy volume %q: tasks are writing to it, so a temporary copy of %d MB is needed, but only %d MB are free in %s: free up disk space, or stop the job first", v.Name, used>>20, free>>20, m.dir)
	}
	to, err := os.MkdirTemp(m.dir, removedPrefix+"copy-*") // Open removes this prefix after a crash
	if err != nil {
		return nil, fmt.Errorf("copy volume %q: %w", v.Name, err)
	}
	return &Copy{from: v.HostPath, to: to, stamps: map[string]fileStamp{}}, nil
}

// diskUsage returns the disk space that the files in dir use, in bytes.
func diskUsage(dir string) (used int64) {
	filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			if info, err := entry.Info(); err == nil {
				used += allocatedBytes(info)
			}
		}
		return nil // the copy reports unreadable files
	})
	return used
}

// Dir returns the directory of the snapshot.
func (c *Copy) Dir() string { return c.to }

// Skipped returns the device files that the snapshot lacks, because this process may not create
// them.
func (c *Copy) Skipped() []string { return slices.Compact(slices.Sorted(slices.Values(c.skipped))) }

// Close removes the snapshot.
func (c *Copy) Close() error { return fstree.RemoveAll(c.to) }

// Update synchronizes the snapshot with the volume. While tasks write, a file in the snapshot can
// mix old and new data. Another Update after the writes have stopped corrects that.
func (c *Copy) Update(ctx context.Context) error {
	if len(c.stamps) == 0 { // after a sync, every write updates the file's times, even through mmap
		if err := syncFilesystem(c.from); err != nil {
			return fmt.Errorf("copy volume: %w", err)
		}
	}
	from, err := os.OpenRoot(c.from)
	if err != nil {
		return fmt.Errorf("copy volume: %w", err)
	}
	defer from.Close()
	to, err := os.OpenRoot(c.to)
	if err != nil {
		return fmt.Errorf("copy volume: %w", err)
	}
	defer to.Close()
	next, dirs, linked := map[string]fileStamp{}, map[string]*tar.Header{}, hardLinks{first: map[inode]string{}, rewritten: map[inode]bool{}}
	err = walk(from, ".", func(name string, err error) error {
		if err == nil {
			err = context.Cause(ctx)
		}
		if err == nil {
			err = c.copyFile(from, to, name, next, dirs, linked)
		}
		if errors.Is(err, fs.ErrNotExist) && name != "." { // removed during the walk
			return nil
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("copy volume: %w", err)
	}
	for name := range c.stamps {
		if wasRemoved(name, next) {
			if err := fstree.RemoveAllIn(to, name); err != nil {
				return fmt.Errorf("copy volume: %w", err)
			}
		}
	}
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(dirs))) {
		if err := setMetadataByName(to, dirs[name]); err != nil {
			return fmt.Errorf("copy volume: %w", err)
		}
	}
	c.stamps = next
	return nil
}

// hardLinks tracks files with several names: the first name seen, and whether the file was copied
// again.
type hardLinks struct {
	first     map[inode]string
	rewritten map[inode]bool
}

// add records a file's name if it has several, and returns the first name if one was recorded
// earlier.
func (l hardLinks) add(id inode, name string, multiLink bool) (first string, seen bool) {
	if first, seen = l.first[id]; !seen && multiLink {
		l.first[id] = name
	}
	return first, seen
}

// copyFile copies one file, unless it is unchanged.
func (c *Copy) copyFile(from, to *os.Root, name string, next map[string]fileStamp, dirs map[string]*tar.Header, linked hardLinks) error {
	if now, multiLink, isDir, err := statStamp(from, name); err != nil || !isDir && c.stamps[name].unchanged(now) && !linked.rewritten[now.id] {
		if err == nil {
			next[name] = now
			linked.add(now.id, name, multiLink)
		}
		return err
	}
	f, content, err := openEntry(from, name)
	if err != nil || f.kind == 0 {
		return err
	}
	if content != nil {
		defer content.Close()
	}
	now := fileStamp{id: f.id, size: f.size, ctime: f.ctime, recent: time.Since(time.Unix(0, f.ctime)) < ctimeGranularity, isDir: f.kind == tar.TypeDir}
	if f.kind == tar.TypeDir {
		next[name], dirs[name] = now, f.tarHeader()
		if existing, err := to.Lstat(name); err == nil && existing.IsDir() {
			return to.Chmod(name, existing.Mode()|0o700) // Update sets the final mode after the content
		}
	}
	first, multiLink := linked.add(f.id, name, f.links > 1)
	if err := fstree.RemoveAllIn(to, name); err != nil {
		return err
	}
	if f.kind == tar.TypeDir {
		return to.Mkdir(name, 0o700)
	}
	device := isDevice(f.kind)
	linked.rewritten[f.id] = f.links > 1 // its other names must be linked again, even if they look unchanged
	if multiLink && f.links > 1 {
		f.kind, f.target = tar.TypeLink, first
	}
	next[name] = now
	err = createEntry(to, f.tarHeader(), func(into *os.File) error {
		extents, err := dataExtents(content, f.size)
		if err != nil {
			return err
		}
		for _, s := range extents {
			if _, err := content.Seek(s.offset, io.SeekStart); err != nil {
				return err
			}
			if _, err := into.Seek(s.offset, io.SeekStart); err != nil {
				return err
			}
			if _, err := io.Copy(into, io.LimitReader(content, s.length)); err != nil { // copies inside the kernel
				return err
			}
		}
		return into.Truncate(f.size)
	})
	if device && (errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist)) { // ErrNotExist is a hard link to a skipped device
		c.skipped = append(c.skipped, name)
		return nil
	}
	return err
}

// tarHeader returns the file's metadata as a tar header.
func (f *fileEntry) tarHeader() *tar.Header {
	h := &tar.Header{Typeflag: f.kind, Name: f.path, Linkname: f.target, Mode: f.mode, Uid: f.uid, Gid: f.gid, Size: f.size, ModTime: f.mtime, PAXRecords: map[string]string{},
		Devmajor: int64(f.major), Devminor: int64(f.minor)}
	for name, value := range f.xattrs {
		h.PAXRecords[paxXattrPrefix+name] = value
	}
	return h
}
