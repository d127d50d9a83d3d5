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

// Copy is a copy of a volume on its own node, from which it can be read while tasks go on to write. It is made while they write, and brought up to date
// while they stand still for a moment: then only what changed since is copied.
type Copy struct {
	from, to    string
	stamps      map[string]fileStamp // what was copied
	copyDevices bool                 // are copied too, as the copy stays on this machine
	skipped     []string             // devices that this process may not make
}

// fileStamp tells whether a file is as it was.
type fileStamp struct {
	id     inode
	size   int64
	ctime  int64
	recent bool // it was touched a moment before: the clock of the disk might not tell another change from that
	isDir  bool
}

// wasRemoved reports whether a file of before is to be removed. What is below a folder that is gone, too, or is a link now, went with that: the link's target has
// files of its own.
func wasRemoved(name string, next map[string]fileStamp) bool {
	_, ok := next[name]
	return !ok && next[path.Dir(name)].isDir
}

// unchanged reports whether a file is as it was when the mark was made, and no later change could look like none.
func (s fileStamp) unchanged(now fileStamp) bool {
	return !s.recent && s.id == now.id && s.size == now.size && s.ctime == now.ctime
}

// statStamp makes the mark of a file without opening it, which is what most of them need. A folder has none.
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

// ctimeGranularity is more than the disk's clock takes from one time to the next.
const ctimeGranularity = time.Second

// Copy prepares a copy of the volume. Close removes it.
func (m *Keeper) Copy(v cluster.Volume) (*Copy, error) {
	if free, used := freeBytes(m.dir), diskUsage(v.HostPath); free >= 0 && free < used+used/10 {
		return nil, cluster.Errorf(cluster.CodeRejected, "copy volume %q: tasks are writing to it, so a temporary copy of %d MB is needed, but only %d MB are free in %s: free up disk space, or stop the job first", v.Name, used>>20, free>>20, m.dir)
	}
	to, err := os.MkdirTemp(m.dir, removedPrefix+"copy-*") // which is removed if this process dies
	if err != nil {
		return nil, fmt.Errorf("copy volume %q: %w", v.Name, err)
	}
	return &Copy{from: v.HostPath, to: to, stamps: map[string]fileStamp{}}, nil
}

// diskUsage is how much the files of a folder hold.
func diskUsage(dir string) (used int64) {
	filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			if info, err := entry.Info(); err == nil {
				used += allocatedBytes(info)
			}
		}
		return nil // what cannot be read is found out when it is copied
	})
	return used
}

// Folder is where the copy is.
func (c *Copy) Folder() string { return c.to }

// Close removes the copy.
func (c *Copy) Close() error { return fstree.RemoveAll(c.to) }

// Update makes the copy like the volume is now. While tasks write, it may have of each file some of before and some of after: another Update makes good
// for that, once they do not.
func (c *Copy) Update(ctx context.Context) error {
	if len(c.stamps) == 0 { // from here on every write shows in the time of its file, also one through memory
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
		if errors.Is(err, fs.ErrNotExist) && name != "." { // it went a moment ago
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

// hardLinks are files with several names: the first one, and whether it was copied anew.
type hardLinks struct {
	first     map[inode]string
	rewritten map[inode]bool
}

// add notes the name of a file that may have several, and returns the first one that it has, if there was one before.
func (l hardLinks) add(id inode, name string, multiLink bool) (first string, seen bool) {
	if first, seen = l.first[id]; !seen && multiLink {
		l.first[id] = name
	}
	return first, seen
}

// copyFile copies one file, unless it is as it was.
func (c *Copy) copyFile(from, to *os.Root, name string, next map[string]fileStamp, dirs map[string]*tar.Header, linked hardLinks) error {
	if now, multiLink, isDir, err := statStamp(from, name); err != nil || !isDir && c.stamps[name].unchanged(now) && !linked.rewritten[now.id] {
		if err == nil {
			next[name] = now
			linked.add(now.id, name, multiLink)
		}
		return err
	}
	f, content, err := openEntry(from, name)
	if err == nil && !c.copyDevices {
		err = f.checkPortable()
	}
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
	device := f.checkPortable() != nil
	linked.rewritten[f.id] = f.links > 1 // then its other names have to follow, whatever they look like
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
			if _, err := io.Copy(into, io.LimitReader(content, s.length)); err != nil { // within the kernel
				return err
			}
		}
		return into.Truncate(f.size)
	})
	if device && (errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist)) { // the latter is another name of one that was left out
		c.skipped = append(c.skipped, name)
		return nil
	}
	return err
}

// tarHeader is what is said of the file, as a tar has it.
func (f *fileEntry) tarHeader() *tar.Header {
	h := &tar.Header{Typeflag: f.kind, Name: f.path, Linkname: f.target, Mode: f.mode, Uid: f.uid, Gid: f.gid, Size: f.size, ModTime: f.mtime, PAXRecords: map[string]string{},
		Devmajor: int64(f.major), Devminor: int64(f.minor)}
	for name, value := range f.xattrs {
		h.PAXRecords[paxXattrPrefix+name] = value
	}
	return h
}
