// This file copies a tree, and updates the copy.

package treecopy

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"

	"github.com/cluster/cluster/internal/files/fstree"
)

// Mirror is a copy of a tree that can be updated. It is not safe for concurrent use.
type Mirror struct {
	// Copied, if set, is called with the number of bytes after each part of a file.
	Copied func(bytes int64)

	from, to string
	stamps   map[string]Stamp // the files copied so far, by path
	synced   SyncPoint
	once     bool // it is never updated again, so it needs no digests
	skipped  []string
	losses   losses
}

// NewMirror prepares a copy of the directory from in the empty directory to. Update fills it.
func NewMirror(from, to string) *Mirror {
	return &Mirror{from: from, to: to, stamps: map[string]Stamp{}}
}

// CopyTree copies a directory tree into an empty directory, for example on another disk. It preserves
// content, sparse files, links, owners, modes, times and extended attributes, including those of
// the top directory. The source must not be modified meanwhile. Sockets are skipped, because their
// processes have exited. Device files that this process may not create are skipped and returned. On
// success everything else is synced to disk. After an error the copy is partial.
func CopyTree(ctx context.Context, from, to string) (skipped []string, err error) {
	if skipped, err = CopyTreeUnsynced(ctx, from, to); err != nil {
		return nil, err
	}
	return skipped, SyncFilesystem(to)
}

// CopyTreeUnsynced is like [CopyTree], for a copy that need not survive a power loss. It does not
// wait for the disk, which can take seconds if other programs are writing to it.
func CopyTreeUnsynced(ctx context.Context, from, to string) (skipped []string, err error) {
	c := NewMirror(from, to)
	c.once = true
	if err := c.Update(ctx); err != nil {
		return nil, err
	}
	return c.skipped, nil
}

// Skipped returns the device files that the copy lacks, because this process may not create
// them.
func (m *Mirror) Skipped() []string { return slices.Compact(slices.Sorted(slices.Values(m.skipped))) }

// Warning is [Destination.Warning] for the copy.
func (m *Mirror) Warning() string { return m.losses.warning() }

// Update synchronizes the copy with its source. While tasks write, a file in the copy can
// mix old and new data. Another Update after the writes have stopped corrects that.
func (m *Mirror) Update(ctx context.Context) error { return m.update(ctx, true) }

// Precopy reduces the work of a later Update. It skips the files whose metadata is unchanged, without
// comparing their content.
func (m *Mirror) Precopy(ctx context.Context) error { return m.update(ctx, false) }

func (m *Mirror) update(ctx context.Context, exact bool) (err error) {
	// Paused tasks need not wait for a local disk. Other file systems can report dirty pages as holes.
	if !exact || !m.synced.tracked {
		if m.synced, err = NewSyncPoint(m.from); err != nil {
			return fmt.Errorf("copy volume: %w", err)
		}
	}
	from, err := fstree.OpenRoot(m.from)
	if err != nil {
		return fmt.Errorf("copy volume: %w", err)
	}
	defer from.Close()
	to, err := fstree.OpenRoot(m.to)
	if err != nil {
		return fmt.Errorf("copy volume: %w", err)
	}
	defer to.Close()
	destination := NewDestination(to)
	destination.losses = &m.losses
	next, dirs, linked := map[string]Stamp{}, map[string]*tar.Header{}, hardLinks{first: map[Inode]string{}, rewritten: map[Inode]bool{}}
	err = Walk(from, ".", func(name string, err error) error {
		if err == nil {
			err = context.Cause(ctx)
		}
		if err == nil && m.isCurrent(ctx, from, name, linked, exact) {
			next[name] = m.stamps[name]
		} else if err == nil {
			err = m.copyFile(from, destination, name, next, dirs, linked)
		}
		if errors.Is(err, fs.ErrNotExist) && name != "." { // removed during the walk
			return nil
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("copy volume: %w", err)
	}
	for name := range m.stamps {
		if WasRemoved(name, next) {
			if err := fstree.RemoveAllIn(to, name); err != nil {
				return fmt.Errorf("copy volume: %w", err)
			}
		}
	}
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(dirs))) {
		if err := destination.SetMetadata(dirs[name]); err != nil {
			return fmt.Errorf("copy volume: %w", err)
		}
	}
	m.stamps = next
	return nil
}

// hardLinks tracks files with several names: the first name seen, and whether the file was copied
// again.
type hardLinks struct {
	first     map[Inode]string
	rewritten map[Inode]bool
}

// add records a file's name if it has several, and returns the first name if one was recorded
// earlier.
func (l hardLinks) add(id Inode, name string, multiLink bool) (first string, seen bool) {
	if first, seen = l.first[id]; !seen && multiLink {
		l.first[id] = name
	}
	return first, seen
}

// isCurrent reports whether a file need not be copied again, and then records it in linked.
func (m *Mirror) isCurrent(ctx context.Context, from *os.Root, name string, linked hardLinks, exact bool) bool {
	now, multiLink, err := m.synced.Stat(from, name)
	if err != nil || now.IsDir || !m.stamps[name].SameMetadata(now) || linked.rewritten[now.ID] {
		return false
	}
	if _, compared := linked.first[now.ID]; exact && !compared && !m.stamps[name].SameContent(ctx, from, name) {
		return false
	}
	linked.add(now.ID, name, multiLink)
	return true
}

// copyFile copies one file, and adds its stamp to next.
func (m *Mirror) copyFile(from *os.Root, to *Destination, name string, next map[string]Stamp, dirs map[string]*tar.Header, linked hardLinks) error {
	f, content, err := OpenEntry(from, name)
	if err != nil || f.Kind == 0 {
		return err
	}
	if content != nil {
		defer content.Close()
	}
	now := m.synced.Stamp(f)
	if f.Kind == tar.TypeDir {
		next[name], dirs[name] = now, f.TarHeader()
		if existing, err := fstree.Lstat(to.root, name); err == nil && existing.IsDir() {
			return to.reopen(name, existing) // Update sets the final mode after the content
		}
	}
	first, multiLink := linked.add(f.ID, name, f.Links > 1)
	if err := fstree.RemoveAllIn(to.root, name); err != nil {
		return err
	}
	if f.Kind == tar.TypeDir {
		return to.Mkdir(dirs[name])
	}
	device := IsDevice(f.Kind)
	linked.rewritten[f.ID] = f.Links > 1 // its other names must be linked again, even if they look unchanged
	if multiLink && f.Links > 1 {
		f.Kind, f.Target = tar.TypeLink, first
	}
	next[name] = now
	err = to.Create(f.TarHeader(), func(into *os.File) error {
		extents, err := DataExtents(content, f.Size)
		if err != nil {
			return err
		}
		var writer io.Writer = into           // copies inside the kernel
		if to.protocol != fstree.NoProtocol { // a server that copies would check the permissions of root
			writer = struct{ io.Writer }{into}
		}
		digester := NewDigester()
		for _, s := range extents {
			if _, err := content.Seek(s.Offset, io.SeekStart); err != nil {
				return err
			}
			if _, err := into.Seek(s.Offset, io.SeekStart); err != nil {
				return err
			}
			reader := io.LimitReader(content, s.Length)
			if now.NeedsDigest && !m.once {
				reader = io.TeeReader(reader, io.NewOffsetWriter(digester, s.Offset))
			}
			copied, err := io.Copy(writer, reader)
			if err != nil {
				return err
			}
			if m.Copied != nil {
				m.Copied(copied)
			}
		}
		now.Digest = digester.Sum()
		next[name] = now
		return into.Truncate(f.Size)
	})
	if device && (errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist)) { // ErrNotExist is a hard link to a skipped device
		m.skipped = append(m.skipped, name)
		return nil
	}
	return err
}
