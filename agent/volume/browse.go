// This file lists one directory of a volume, and opens one file, for a user who browses it.

package volume

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"syscall"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// ReadDir returns at most limit entries of a directory, from offset on in the order of their names, and
// the number of all. It reads the metadata of only those, and its memory is proportional to limit.
func (m *Manager) ReadDir(ctx context.Context, id cluster.ID, name string, offset, limit int) (files []filetree.File, total int, err error) {
	err = m.withEntry(id, name, tar.TypeDir, func(root *os.Root, e *treecopy.Entry, dir *os.File) (err error) {
		var names []string
		if names, total, err = pageOfNames(ctx, dir, offset, limit); err != nil {
			return err
		}
		for _, base := range names {
			name := path.Join(e.Path, base)
			info, err := fstree.Lstat(root, name)
			if errors.Is(err, fs.ErrNotExist) { // a task has removed it
				continue
			}
			if err != nil {
				return err
			}
			files = append(files, listedFile(name, info))
		}
		return nil
	})
	return files, total, err
}

// nameReader is an open directory.
type nameReader interface {
	io.Seeker
	Readdirnames(n int) ([]string, error)
}

// pagesPerPass limits the names that pageOfNames keeps while it skips to its offset.
const pagesPerPass = 100

// pageOfNames returns at most limit sorted names from offset on, and the number of all. A directory has
// no order, so it is read once for every pagesPerPass pages up to the offset.
func pageOfNames(ctx context.Context, dir nameReader, offset, limit int) (names []string, total int, err error) {
	for after := ""; ; {
		skip := min(offset, pagesPerPass*limit)
		if names, total, err = namesAfter(ctx, dir, after, skip+limit); err != nil || len(names) <= skip || offset >= total {
			return nil, total, err
		}
		if offset -= skip; offset == 0 {
			return names[skip:], total, nil
		}
		after = names[skip-1]
	}
}

// namesAfter returns the first n names that sort after the given one, and the number of all names.
func namesAfter(ctx context.Context, dir nameReader, after string, n int) (names []string, total int, err error) {
	const batchSize = 1024
	names = make([]string, 0, 2*n+batchSize)
	trim := func() []string {
		slices.Sort(names)
		return names[:min(n, len(names))]
	}
	for _, err = dir.Seek(0, io.SeekStart); err == nil; err = cmp.Or(err, context.Cause(ctx)) {
		var batch []string
		batch, err = dir.Readdirnames(batchSize)
		total += len(batch)
		if names = append(names, slices.DeleteFunc(batch, func(name string) bool { return name <= after })...); len(names) > 2*n {
			names = trim()
		}
	}
	if err != io.EOF {
		return nil, 0, err
	}
	return trim(), total, nil
}

// listedFile describes a file without opening it. A socket, which tar lacks, has the type 0.
func listedFile(name string, info fs.FileInfo) filetree.File {
	var e treecopy.Entry
	e.SetStat(info)
	f := filetree.File{Name: filetree.Name(name), ModTime: info.ModTime().UnixNano(),
		Attributes: filetree.Attributes{Mode: treecopy.UnixMode(info.Mode()), UID: e.UID, GID: e.GID}}
	if header, err := tar.FileInfoHeader(info, ""); err == nil {
		f.Type, f.Size = header.Typeflag, header.Size
	}
	return f
}

// ReadFile calls read with a regular file and its size.
func (m *Manager) ReadFile(id cluster.ID, name string, read func(file *os.File, size int64) error) error {
	return m.withEntry(id, name, tar.TypeReg, func(_ *os.Root, e *treecopy.Entry, file *os.File) error { return read(file, e.Size) })
}

// withEntry opens a directory or a regular file. It never leaves the volume, whatever tasks do to it
// meanwhile, and refuses a name that is itself a symbolic link.
func (m *Manager) withEntry(id cluster.ID, name string, kind byte, use func(*os.Root, *treecopy.Entry, *os.File) error) error {
	v, root, err := m.openRoot(id)
	if err != nil {
		return err
	}
	defer root.Close()
	name = path.Clean("/" + name)
	e, file, err := treecopy.OpenEntry(root, path.Clean("."+name))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return cluster.Errorf(cluster.CodeNotFound, "volume %q has no file %.200q", v.Name, name)
	}
	if err != nil {
		return cluster.Errorf(cluster.CodeRejected, "read %.200q in volume %q: %w", name, v.Name, err)
	}
	defer file.Close()
	if e.Kind != kind {
		wanted := map[byte]string{tar.TypeDir: "directory", tar.TypeReg: "regular file"}[kind]
		return cluster.Errorf(cluster.CodeRejected, "read %.200q in volume %q: it is not a %s", name, v.Name, wanted)
	}
	return use(root, e, file)
}
