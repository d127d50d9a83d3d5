// This file lists one directory of a backup stream, and extracts one path from it.

package volume

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/lists"
)

// storedInode is the entry of a stream that has a file's content.
type storedInode struct {
	position int
	kind     byte
	size     int64
}

// inodeIndex has the current inode of each name that a hard link can refer to.
type inodeIndex map[string]storedInode

// add records the entry at a position, and returns its inode. The kind is 0 for a dangling hard link.
func (x inodeIndex) add(h *tar.Header, position int) storedInode {
	inode := storedInode{position, h.Typeflag, h.Size}
	if h.Typeflag == tar.TypeLink {
		inode = x[path.Clean(h.Linkname)]
	}
	if h.Typeflag != tar.TypeDir {
		x[h.Name] = inode
	}
	return inode
}

// NoSuchPath returns the error for a path that a backup does not have.
func NoSuchPath(name filetree.Name) error {
	return cluster.Errorf(cluster.CodeNotFound, "the backup has no file or directory %.300q: `cluster backup files` lists them", name)
}

// ListBackup verifies a whole stream, and returns the files directly in the named directory, sorted by
// name. If name is not a directory, it returns that file. A hard link looks like its target.
func ListBackup(ctx context.Context, from io.Reader, name filetree.Name) ([]filetree.File, error) {
	r, inodes, found := newStreamReader(from), inodeIndex{}, map[filetree.Name]filetree.File{}
	_, err := r.readAll(ctx, func(h *tar.Header, _ io.Reader) error {
		inode, own := inodes.add(h, r.files), filetree.Name(h.Name)
		if own == name || own.Dir() == name {
			found[own] = filetree.File{Name: own, Type: inode.kind, Size: inode.size, ModTime: h.ModTime.UnixNano(),
				Attributes: filetree.Attributes{Mode: h.Mode, UID: h.Uid, GID: h.Gid}}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, NoSuchPath(name)
	}
	if found[name].IsDir() {
		delete(found, name)
	}
	return lists.Sorted(maps.Values(found), func(a, b filetree.File) int { return strings.Compare(string(a.Name), string(b.Name)) }), nil
}

// ExtractPath writes a tar archive of one file or directory of a stream. Entries have their names in the
// volume, each name occurs once, and hard links stay inside the archive. The directories above name get no
// entries. The end marker is written only if the whole stream is intact. The warning names the pipes and
// device files, which are left out.
//
// open is called again if the stream repeats names, or if a hard link refers to a file outside name.
func ExtractPath(ctx context.Context, to io.Writer, open func() (io.ReadCloser, error), name filetree.Name) (warning string, err error) {
	x := &pathExtractor{name: string(name), to: to, archive: treecopy.NewArchiveWriter(to), inodes: inodeIndex{},
		dirs: map[string]*tar.Header{}, postponed: map[string]int{}}
	first, err := scanStream(ctx, open, x.firstPass)
	if err != nil {
		return "", err
	}
	if !x.found {
		return "", NoSuchPath(name)
	}
	for _, dir := range slices.Sorted(maps.Keys(x.dirs)) {
		if err := x.write(x.dirs[dir], dir, nil); err != nil {
			return "", err
		}
	}
	if len(x.postponed) > 0 {
		if err := x.secondPass(ctx, open, first); err != nil {
			return "", err
		}
	}
	if len(x.skipped) > 0 {
		warning = "pipes and device files were left out: " + quoteNames(x.skipped)
	}
	return warning, x.archive.Close()
}

func scanStream(ctx context.Context, open func() (io.ReadCloser, error), each func(*streamReader, *tar.Header, io.Reader) error) (Sum, error) {
	from, err := open()
	if err != nil {
		return Sum{}, err
	}
	defer from.Close()
	r := newStreamReader(from)
	return r.readAll(ctx, func(h *tar.Header, content io.Reader) error { return each(r, h, content) })
}

// pathExtractor is the state of ExtractPath.
type pathExtractor struct {
	name    string
	to      io.Writer
	archive *treecopy.ArchiveWriter // writes the headers to to
	inodes  inodeIndex
	found   bool
	skipped []string

	dirs      map[string]*tar.Header // postponed directories
	postponed map[string]int         // the other postponed names, with the positions of their inodes
}

func (x *pathExtractor) selects(name string) bool {
	return x.name == "." || name == x.name || strings.HasPrefix(name, x.name+"/")
}

// firstPass writes a selected entry, unless a later one may replace it or its content has passed.
func (x *pathExtractor) firstPass(r *streamReader, h *tar.Header, content io.Reader) error {
	inode := x.inodes.add(h, r.files)
	if !x.selects(h.Name) {
		return nil
	}
	x.found = true
	switch {
	case inode.kind != tar.TypeReg && inode.kind != tar.TypeDir && inode.kind != tar.TypeSymlink:
		x.skipped = append(x.skipped, h.Name)
	case r.repeats && inode.kind == tar.TypeDir:
		x.dirs[h.Name] = h
	case r.repeats, h.Typeflag == tar.TypeLink && !x.selects(path.Clean(h.Linkname)):
		x.postponed[h.Name] = inode.position
	default:
		return x.write(h, h.Name, content)
	}
	return nil
}

// secondPass writes each postponed inode under its first name, and links the others to it.
func (x *pathExtractor) secondPass(ctx context.Context, open func() (io.ReadCloser, error), first Sum) error {
	names := map[int][]string{}
	for _, name := range slices.Sorted(maps.Keys(x.postponed)) {
		names[x.postponed[name]] = append(names[x.postponed[name]], name)
	}
	second, err := scanStream(ctx, open, func(r *streamReader, h *tar.Header, content io.Reader) error {
		for _, name := range names[r.files] {
			if err := x.write(h, name, content); err != nil {
				return err
			}
			h.Typeflag, h.Linkname, h.Size = tar.TypeLink, names[r.files][0], 0
		}
		return nil
	})
	if err == nil && second != first {
		return errors.New("the backup was replaced while it was being read: try again")
	}
	return err
}

// write copies an entry under the given name, and keeps its holes.
func (x *pathExtractor) write(h *tar.Header, name string, content io.Reader) error {
	f := &treecopy.Entry{Path: name, Kind: h.Typeflag, Mode: h.Mode, UID: h.Uid, GID: h.Gid, ModTime: h.ModTime,
		Target: h.Linkname, Xattrs: map[string]string{}}
	for key, value := range h.PAXRecords {
		if attribute, ok := strings.CutPrefix(key, treecopy.PAXXattrPrefix); ok {
			f.Xattrs[attribute] = value
		}
	}
	if h.Typeflag != tar.TypeReg {
		return x.archive.WriteHeader(f, nil)
	}
	f.Size = h.Size
	extents, stored := []treecopy.Extent{{Length: h.Size}}, h.Size
	if sparse, ok := content.(*sparseContent); ok {
		extents, stored = sparse.extents, sparse.N
	}
	if err := x.archive.WriteHeader(f, extents); err != nil {
		return err
	}
	if _, err := io.CopyN(x.to, content, stored); err == io.EOF {
		return io.ErrUnexpectedEOF
	} else if err != nil {
		return err
	}
	_, err := x.to.Write(make([]byte, -stored&(blockSize-1)))
	return err
}
