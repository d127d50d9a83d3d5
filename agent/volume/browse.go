// This file lists one directory of a volume, and opens one file, for a user who browses it.

package volume

import (
	"archive/tar"
	"errors"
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
// the number of all. It reads the metadata of only those, so a huge directory stays cheap.
func (m *Manager) ReadDir(id cluster.ID, name string, offset, limit int) (files []filetree.File, total int, err error) {
	err = m.withEntry(id, name, tar.TypeDir, func(root *os.Root, e *treecopy.Entry, dir *os.File) error {
		names, err := dir.Readdirnames(-1)
		if err != nil {
			return err
		}
		slices.Sort(names)
		total, names = len(names), names[min(offset, len(names)):]
		for _, base := range names[:min(limit, len(names))] {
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
	r, err := m.lookup(id)
	if err == nil {
		err = r.checkUsable()
	}
	if err != nil {
		return err
	}
	root, err := fstree.OpenRoot(r.Volume.HostPath)
	if err != nil {
		return err
	}
	defer root.Close()
	name = path.Clean("/" + name)
	e, file, err := treecopy.OpenEntry(root, path.Clean("."+name))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return cluster.Errorf(cluster.CodeNotFound, "volume %q has no file %.200q", r.Volume.Name, name)
	}
	if err != nil {
		return cluster.Errorf(cluster.CodeRejected, "read %.200q in volume %q: %w", name, r.Volume.Name, err)
	}
	defer file.Close()
	if e.Kind != kind {
		wanted := map[byte]string{tar.TypeDir: "directory", tar.TypeReg: "regular file"}[kind]
		return cluster.Errorf(cluster.CodeRejected, "read %.200q in volume %q: it is not a %s", name, r.Volume.Name, wanted)
	}
	return use(root, e, file)
}
