// This file copies a tree, and updates the copy.

package treecopy

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"

	"github.com/cluster/cluster/internal/files/fstree"
)

// Mirror is a copy of a tree that can be updated. It is not safe for concurrent use.
type Mirror struct {
	// Copied, if set, is called with the number of bytes after each part of a file.
	Copied func(bytes int64)
	// Exclude, if set, reports whether a file, or a directory with its content, is left out.
	Exclude func(name string) bool

	from, to string
	stamps   map[string]Stamp // the files copied so far, by path
	synced   SyncPoint
	once     bool // it is never updated again, so it needs no digests
	skipped  []string
	losses   losses
	stubs    *StubMirror // set if it is part of one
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
// comparing their content, except once for a [StubMirror] of NFS.
func (m *Mirror) Precopy(ctx context.Context) error { return m.update(ctx, false) }

func (m *Mirror) update(ctx context.Context, exact bool) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("copy volume: %w", err)
		}
	}()
	settling := !exact && m.stubs != nil && fstree.ProtocolOf(m.from) == fstree.NFS
	if settling {
		if err := m.awaitServerTick(ctx); err != nil {
			return err
		}
	}
	// Paused tasks need not wait for a local disk. Other file systems can report dirty pages as holes.
	if !exact || !m.synced.tracked {
		if m.synced, err = NewSyncPoint(m.from); err != nil {
			return err
		}
	}
	from, err := fstree.OpenRoot(m.from)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := fstree.OpenRoot(m.to)
	if err != nil {
		return err
	}
	defer to.Close()
	p := &mirrorPass{Mirror: m, source: from, destination: NewDestination(to), exact: exact, settling: settling,
		next: make(map[string]Stamp, len(m.stamps)), dirs: map[string]*tar.Header{},
		names: map[Inode][]string{}, rewritten: map[Inode]bool{}}
	p.destination.losses = &m.losses
	return p.run(ctx)
}

// mirrorPass is one update of a mirror.
type mirrorPass struct {
	*Mirror
	source      *os.Root
	destination *Destination
	exact       bool
	settling    bool // see settle

	next      map[string]Stamp       // the files visited so far
	dirs      map[string]*tar.Header // the directories whose metadata is set last
	names     map[Inode][]string     // the visited names of the files that have several
	rewritten map[Inode]bool         // those of them that were copied again
}

func (p *mirrorPass) run(ctx context.Context) error {
	err := walkInfo(p.source, func(name string, info fs.FileInfo, err error) error {
		switch err = cmp.Or(err, context.Cause(ctx)); {
		case err != nil:
		case name != "." && p.Exclude != nil && p.Exclude(name):
			return fs.SkipDir
		case p.isCurrent(ctx, name, info):
			p.next[name] = p.stamps[name]
		default:
			err = p.copyFile(name)
		}
		if errors.Is(err, fs.ErrNotExist) && name != "." && !errors.As(err, new(reserveError)) {
			return fs.SkipDir // removed during the walk
		}
		return err
	})
	if err != nil {
		return err
	}
	for name := range p.stamps {
		if !WasRemoved(name, p.next) {
			continue
		}
		if err := p.openParent(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := fstree.RemoveAllIn(p.destination.root, name); err != nil {
			return err
		}
	}
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(p.dirs))) {
		if err := p.destination.SetMetadata(p.dirs[name]); err != nil {
			return err
		}
	}
	p.stamps = p.next
	return nil
}

// isCurrent reports whether a file need not be copied again, and then records its name.
func (p *mirrorPass) isCurrent(ctx context.Context, name string, info fs.FileInfo) bool {
	var e Entry
	e.SetStat(info)
	now, before := p.synced.Stamp(&e), p.stamps[name]
	if !before.SameMetadata(now) || p.rewritten[now.ID] {
		return false
	}
	if now.IsDir { // NewDestination can write to the top
		return name != "." && p.synced.tracked // otherwise its times may not show a change
	}
	if p.settling && !p.settle(ctx, name) {
		return false
	}
	if compared := len(p.names[now.ID]) > 0; p.exact && !compared && !before.SameContent(ctx, p.source, name) {
		return false
	}
	if e.Links > 1 {
		p.names[now.ID] = append(p.names[now.ID], name)
	}
	return true
}

// openParent prepares a file's directory for a change of its entries.
func (p *mirrorPass) openParent(name string) error {
	if dir := path.Dir(name); name != "." && p.dirs[dir] == nil {
		return p.copyFile(dir)
	}
	return nil
}

// copyFile copies one file, and adds its stamp to next.
func (p *mirrorPass) copyFile(name string) error {
	f, content, err := OpenEntry(p.source, name)
	if err != nil || f.Kind == 0 {
		return err
	}
	defer content.Close()
	now := p.synced.Stamp(f)
	if f.Kind == tar.TypeDir {
		return p.copyDir(f, now)
	}
	if err := p.prepare(f, content); err != nil {
		return err
	}
	device := IsDevice(f.Kind)
	if earlier := p.names[f.ID]; f.Links > 1 {
		p.names[f.ID] = append(earlier, name)
		p.rewritten[f.ID] = true // its other names must be linked again, even if they look unchanged
		if len(earlier) > 0 {
			f.Kind, f.Target, now.Digest = tar.TypeLink, earlier[0], p.next[earlier[0]].Digest
		}
	}
	err = p.create(f, func(into *os.File) error { return p.copyContent(into, content, f.Size, &now) })
	if device && (errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist)) { // ErrNotExist is a hard link to a skipped device
		p.skipped, err = append(p.skipped, name), nil
	}
	if err == nil {
		p.next[name], p.stamps[name] = now, now
	}
	return err
}

// copyDir creates a directory, or lets an existing one be filled again. It gets its metadata last.
func (p *mirrorPass) copyDir(f *Entry, now Stamp) error {
	existing, err := fstree.Lstat(p.destination.root, f.Path)
	exists, copied := err == nil && existing.IsDir(), p.stamps[f.Path].IsDir
	if !exists {
		if err := p.removeOld(f.Path); err != nil {
			return err
		}
	}
	h := f.TarHeader()
	p.next[f.Path], p.stamps[f.Path], p.dirs[f.Path] = now, staleDir, h
	if p.stubs != nil {
		p.stubs.copied[f.Path] = true
	}
	if !exists {
		return p.destination.Mkdir(h)
	}
	if err := p.destination.reopen(f.Path, existing); err != nil || !copied || p.destination.protocol != fstree.NoProtocol {
		return err
	}
	return removeXattrs(p.destination.root, f.Path) // new files would inherit a default ACL
}

// staleDir is the stamp of a directory whose copy does not have the right metadata.
var staleDir = Stamp{IsDir: true, Recent: true}

func (p *mirrorPass) removeOld(name string) error {
	if err := p.openParent(name); err != nil {
		return err
	}
	forget := func(name string, _ fs.FileInfo, _ error) error {
		delete(p.next, name)
		delete(p.stamps, name)
		return nil
	}
	if p.stamps[name].IsDir {
		_ = walkBelow(p.destination.root, name, forget) // forget returns no error
	}
	_ = forget(name, nil, nil)
	return fstree.RemoveAllIn(p.destination.root, name)
}

// create replaces the copy of a file that is not a directory.
func (p *mirrorPass) create(f *Entry, fill func(*os.File) error) error {
	if err := p.removeOld(f.Path); err != nil {
		return err
	}
	if p.stubs != nil {
		return p.stubs.create(p.destination, f, fill)
	}
	return p.destination.Create(f.TarHeader(), fill)
}

// copyContent fills a regular file, and sets the digest of its stamp.
func (p *mirrorPass) copyContent(into, content *os.File, size int64, stamp *Stamp) error {
	needsDigest := stamp.NeedsDigest && !p.once
	if !needsDigest && p.destination.protocol == fstree.NoProtocol && cloneFile(into, content) == nil {
		if p.Copied != nil {
			p.Copied(size)
		}
		return nil
	}
	extents, err := DataExtents(content, size)
	if err != nil {
		return err
	}
	var writer io.Writer = into                      // copies inside the kernel
	if p.destination.protocol != fstree.NoProtocol { // a server that copies would check the permissions of root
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
		if needsDigest {
			reader = io.TeeReader(reader, io.NewOffsetWriter(digester, s.Offset))
		}
		copied, err := io.Copy(writer, reader)
		if err != nil {
			return err
		}
		if p.Copied != nil {
			p.Copied(copied)
		}
	}
	if needsDigest {
		stamp.Digest = digester.Sum()
	}
	return into.Truncate(size)
}
