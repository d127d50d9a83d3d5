// This file extracts plain tar archives over a directory that other processes may be changing.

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
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
)

// ExtractDir extracts the archive of one directory, as `docker cp` writes it, into the empty
// directory dir. The first entry describes dir itself. Device files are skipped. On success the
// content is synced to disk; after an error it is partial.
func ExtractDir(ctx context.Context, from io.Reader, dir string) error {
	root, err := fstree.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	x, top := NewExtractor(root), ""
	relative := func(name string) string { return path.Clean("./" + strings.TrimPrefix(name+"/", top+"/")) }
	err = ReadArchive(ctx, from, func(h *tar.Header, content io.Reader) error {
		if top == "" {
			top = h.Name
		}
		if h.Name = relative(h.Name); h.Typeflag == tar.TypeLink {
			h.Linkname = relative(h.Linkname)
		}
		if IsDevice(h.Typeflag) {
			return nil
		}
		return x.Extract(h, content)
	})
	if err = errors.Join(err, x.Finish()); err != nil {
		return err
	}
	return SyncFilesystem(dir)
}

// ReadArchive calls each for every entry of a tar archive, with a clean relative name. The archive
// must have its end marker.
func ReadArchive(ctx context.Context, from io.Reader, each func(*tar.Header, io.Reader) error) error {
	archive := tar.NewReader(noEOFReader{from})
	for ctx.Err() == nil {
		h, err := archive.Next()
		switch {
		case err == io.EOF:
			return nil
		case errors.Is(err, io.ErrUnexpectedEOF):
			return cluster.Errorf(cluster.CodeInvalid, "read archive: it is truncated, or is not an uncompressed tar archive")
		case errors.Is(err, tar.ErrHeader):
			return cluster.Errorf(cluster.CodeInvalid, "read archive: it is corrupt, or is not an uncompressed tar archive")
		case err != nil:
			return fmt.Errorf("read archive: %w", err)
		case h.Typeflag == tar.TypeXGlobalHeader:
			continue
		}
		name := path.Clean(strings.TrimLeft(h.Name, "/"))
		if !filepath.IsLocal(name) {
			return cluster.Errorf(cluster.CodeInvalid, "read archive: entry %.200q is outside the volume", h.Name)
		}
		h.Name = name
		if err := each(h, archive); err != nil {
			return fmt.Errorf("%.300s: %w", name, err)
		}
	}
	return context.Cause(ctx)
}

// noEOFReader treats the end of its input as an error. A tar.Reader stops at the end marker, but
// also accepts an archive that is cut off between two entries.
type noEOFReader struct{ from io.Reader }

func (r noEOFReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	switch {
	case err != io.EOF:
		return n, err
	case n > 0:
		return n, nil
	}
	return 0, io.ErrUnexpectedEOF
}

// Extractor writes archive entries over a directory. It never leaves that directory, whatever
// symlinks appear in it.
type Extractor struct {
	*Destination
	// HardLinks returns the names of the archive's hard links, by target. If it is nil, an existing
	// file with hard links is always replaced instead of rewritten.
	HardLinks func() map[string][]string

	dirs   map[string]*tar.Header // Finish applies their metadata, because a mode may forbid writing
	buffer []byte
}

// NewExtractor returns an Extractor for root. The caller calls Finish after the last entry.
func NewExtractor(root *os.Root) *Extractor {
	return &Extractor{Destination: NewDestination(root), dirs: map[string]*tar.Header{}, buffer: make([]byte, ChunkSize)}
}

// HasDir reports whether the archive had an entry for the directory.
func (e *Extractor) HasDir(name string) bool { return e.dirs[name] != nil }

// DropXattrs removes the extended attributes from an entry.
func DropXattrs(h *tar.Header) {
	maps.DeleteFunc(h.PAXRecords, func(key, _ string) bool { return strings.HasPrefix(key, PAXXattrPrefix) })
}

// Extract writes one entry. A sparse file keeps its holes.
func (e *Extractor) Extract(h *tar.Header, content io.Reader) error {
	if err := e.makeParent(path.Dir(h.Name)); err != nil {
		return err
	}
	fill := func(to *os.File) error {
		if h.PAXRecords[PAXSparsePrefix+"major"] == "" {
			_, err := io.CopyBuffer(&WritebackWriter{File: to}, content, e.buffer)
			return err
		}
		return e.writeSparse(to, content, h.Size)
	}
	if h.Typeflag == tar.TypeReg {
		if to := e.openForRewrite(h.Name); to != nil { // a task that mounts only this file sees no other
			return errors.Join(fill(to), to.Truncate(h.Size), e.setFileMetadata(to, h), to.Close())
		}
	}
	if h.Typeflag == tar.TypeLink {
		if done, err := e.rewriteInsteadOfLink(h); done {
			return err
		}
	}
	delete(e.dirs, h.Name)
	if h.Typeflag == tar.TypeDir {
		e.dirs[h.Name] = h
		if info, err := fstree.Lstat(e.root, h.Name); err == nil && info.IsDir() {
			return nil
		}
	}
	return fstree.WithAccess(e.root, func() error {
		err := fstree.AsOwnerIn(e.root, h.Name, func() error { return e.root.Remove(h.Name) })
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if h.Typeflag == tar.TypeDir {
			return e.Mkdir(h)
		}
		err = e.Create(h, fill)
		cannotLink := errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EPERM) || errors.Is(err, syscall.EXDEV)
		if h.Typeflag == tar.TypeLink && cannotLink {
			return e.copyInsteadOfLink(*h)
		}
		return err
	}, path.Dir(h.Name))
}

// writeSparse replaces a file's content, and leaves holes for its zeros.
func (e *Extractor) writeSparse(to *os.File, content io.Reader, size int64) error {
	if err := to.Truncate(0); err != nil { // old content must not show through the holes
		return err
	}
	if _, err := io.CopyBuffer(fstree.SparseWriter{File: to}, content, e.buffer); err != nil {
		return err
	}
	return to.Truncate(size)
}

// rewriteInsteadOfLink gives an existing, separate file the content of a hard link's target, because a
// task may mount that file. It reports false if there is no such file.
func (e *Extractor) rewriteInsteadOfLink(h *tar.Header) (bool, error) {
	to := e.openForRewrite(h.Name)
	if to == nil {
		return false, nil
	}
	defer to.Close()
	target, from, err := OpenEntry(e.root, h.Linkname)
	if err != nil {
		return true, err
	}
	defer from.Close()
	info, err := to.Stat()
	if err != nil {
		return true, err
	}
	var existing Entry
	existing.SetStat(info)
	if target.Kind != tar.TypeReg || target.ID == existing.ID {
		return target.Kind == tar.TypeReg, nil
	}
	return true, errors.Join(e.writeSparse(to, from, target.Size), e.setFileMetadata(to, h), to.Close())
}

// copyInsteadOfLink is for file systems without hard links, such as some SMB shares.
func (e *Extractor) copyInsteadOfLink(h tar.Header) error {
	target, from, err := OpenEntry(e.root, h.Linkname)
	if err != nil {
		return err
	}
	defer from.Close()
	if target.Kind != tar.TypeReg {
		return fmt.Errorf("link %.200q: its target is not a regular file", h.Name)
	}
	h.Typeflag, h.Linkname = tar.TypeReg, ""
	return e.Create(&h, func(to *os.File) error { return e.writeSparse(to, from, target.Size) })
}

// makeParent creates a directory that has no entry of its own, and those above it.
func (e *Extractor) makeParent(name string) error {
	if name == "." || e.dirs[name] != nil {
		return nil
	}
	return MakeDirs(e.root, name)
}

// Finish applies the metadata of the directories.
func (e *Extractor) Finish() error {
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(e.dirs))) {
		if err := e.openAndSetMetadata(e.dirs[name], OnlyDirectory); err != nil {
			return fmt.Errorf("%.300s: %w", name, err)
		}
	}
	return nil
}

// MakeDirs creates a directory in a volume, and the missing ones above it. Each has mode 0755 and
// the owner of its parent. If a file server chooses the owner, whoever may write to the parent may
// write to it too. A name that exists is left as it is.
func MakeDirs(root *os.Root, name string) error {
	return fstree.AsOwnerIn(root, name, func() error { return makeDirs(root, name, nil) })
}

// MakeDirsLikeRoot is like [MakeDirs], but each new directory gets the mode and the group of root.
func MakeDirsLikeRoot(root *os.Root, name string) error {
	return fstree.AsOwnerIn(root, name, func() error {
		top, err := root.Stat(".")
		if err != nil {
			return err
		}
		return makeDirs(root, name, top)
	})
}

// makeDirs takes the mode and the group from model, unless that is nil.
func makeDirs(root *os.Root, name string, model fs.FileInfo) error {
	if _, err := root.Stat(name); !errors.Is(err, fs.ErrNotExist) || name == "." {
		return err
	}
	if err := makeDirs(root, path.Dir(name), model); err != nil {
		return err
	}
	parent, err := root.Stat(path.Dir(name))
	if err != nil {
		return err
	}
	if err := root.Mkdir(name, 0o755); errors.Is(err, fs.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	dir, err := root.OpenFile(name, os.O_RDONLY|OnlyDirectory, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	mode, owner := fs.FileMode(0o755), fstree.OwnerOf(parent)
	if created, err := dir.Stat(); err == nil && fstree.OwnerOf(created).UID != os.Geteuid() && fstree.ProtocolOf(root.Name()) == fstree.NFS {
		mode |= parent.Mode().Perm()
	}
	if model != nil {
		mode, owner.GID = model.Mode(), fstree.OwnerOf(model).GID
	}
	_ = dir.Chown(owner.UID, owner.GID) // fails without root, and on NFS with root_squash
	return dir.Chmod(mode)              // override the umask
}
