// Package treecopy copies directory trees, and writes and extracts tar archives, exactly: with sparse
// files, links, owners, modes, times and extended attributes. It never leaves a tree, whatever symlinks
// appear in it. Backups, moves, uploads and the migration of ephemeral disks build on it, and drivers
// populate volumes with it.
package treecopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
)

// PAXXattrPrefix prefixes the PAX records of extended attributes.
const PAXXattrPrefix = "SCHILY.xattr."

// Entry is the metadata of one file.
type Entry struct {
	Path     string // slash-separated and relative to the tree; "." is the top directory
	Kind     byte   // the tar type flag
	Mode     int64
	UID, GID int
	Size     int64
	ModTime  time.Time
	Target   string // of a link; for a hard link, in the same form as path
	Xattrs   map[string]string

	Major, Minor uint32 // of a device

	ID      Inode
	Links   uint64 // number of hard links
	version fileVersion
}

// TarHeader returns the file's metadata as a tar header.
func (e *Entry) TarHeader() *tar.Header {
	h := &tar.Header{Typeflag: e.Kind, Name: e.Path, Linkname: e.Target, Mode: e.Mode, Uid: e.UID, Gid: e.GID, Size: e.Size, ModTime: e.ModTime, PAXRecords: map[string]string{},
		Devmajor: int64(e.Major), Devminor: int64(e.Minor)}
	for name, value := range e.Xattrs {
		h.PAXRecords[PAXXattrPrefix+name] = value
	}
	return h
}

// Extent is a range of a file that contains data. The gaps between extents are holes.
type Extent struct{ Offset, Length int64 }

// Inode identifies a file across its hard links.
type Inode struct{ device, number uint64 }

// Walk visits dir and everything below it in name order. It visits an unreadable directory a second
// time, with the error. Unlike fs.FS, it accepts names that are not UTF-8. If visit returns fs.SkipDir
// for a name below dir, only what is below that name is skipped.
func Walk(root *os.Root, dir string, visit func(name string, err error) error) error {
	if err := visit(dir, nil); err != nil {
		return err
	}
	return walkBelow(root, dir, func(name string, _ fs.FileInfo, err error) error { return visit(name, err) })
}

// walkInfo is like Walk for a whole tree, and passes the metadata from the directory listings.
func walkInfo(root *os.Root, visit func(name string, info fs.FileInfo, err error) error) error {
	info, err := fstree.Lstat(root, ".")
	if err := visit(".", info, err); err != nil {
		return err
	}
	return walkBelow(root, ".", visit)
}

func walkBelow(root *os.Root, dir string, visit func(string, fs.FileInfo, error) error) error {
	var entries []fs.DirEntry
	err := fstree.AsOwnerIn(root, dir, func() (err error) {
		entries, err = readDirSorted(root, dir, (*os.File).ReadDir)
		return err
	})
	if err != nil {
		return visit(dir, nil, err)
	}
	for _, entry := range entries {
		name := path.Join(dir, entry.Name())
		info, err := entry.Info() // a listing inside a root has read it already
		if err = visit(name, info, err); err == nil && entry.IsDir() {
			err = walkBelow(root, name, visit)
		}
		if err != nil && err != fs.SkipDir {
			return err
		}
	}
	return nil
}

// readDirSorted lists a directory in name order. The error matches fs.ErrNotExist only if the
// directory is gone, because callers then continue without it. The SMB client also returns ENOENT
// when a signal or a network error interrupts a long listing.
func readDirSorted(root *os.Root, name string, read func(*os.File, int) ([]fs.DirEntry, error)) ([]fs.DirEntry, error) {
	const attempts = 5
	for range attempts {
		dir, err := root.OpenFile(name, os.O_RDONLY|nonBlocking, 0)
		if err != nil {
			return nil, err
		}
		entries, err := read(dir, -1)
		dir.Close()
		if !errors.Is(err, fs.ErrNotExist) {
			slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
			return entries, err
		}
	}
	return nil, fmt.Errorf("the listing of %s was interrupted %d times: check the connection to the file server", name, attempts)
}

// IsDevice reports whether a tar type flag is that of a device file.
func IsDevice(kind byte) bool { return kind == tar.TypeChar || kind == tar.TypeBlock }

// UnixMode returns the permissions with the setuid, setgid and sticky bits, as tar stores them.
func UnixMode(mode fs.FileMode) int64 {
	bits := int64(mode.Perm())
	for bit, is := range map[int64]fs.FileMode{0o4000: fs.ModeSetuid, 0o2000: fs.ModeSetgid, 0o1000: fs.ModeSticky} {
		if mode&is != 0 {
			bits |= bit
		}
	}
	return bits
}

// OpenEntry returns a file's metadata, and opens it if it is a regular file or a directory. The
// kind is 0 for a file that is skipped.
func OpenEntry(root *os.Root, name string) (f *Entry, from *os.File, err error) {
	err = fstree.AsOwnerIn(root, name, func() error { f, from, err = openEntry(root, name); return err })
	return f, from, err
}

func openEntry(root *os.Root, name string) (f *Entry, from *os.File, err error) {
	info, err := root.Lstat(name)
	if err != nil {
		return nil, nil, err
	}
	f = &Entry{Path: name, Mode: UnixMode(info.Mode()), ModTime: info.ModTime()}
	f.SetStat(info)
	switch info.Mode().Type() {
	case 0:
		f.Kind, f.Size = tar.TypeReg, info.Size()
	case fs.ModeDir:
		f.Kind = tar.TypeDir
	case fs.ModeNamedPipe:
		f.Kind = tar.TypeFifo
	case fs.ModeSymlink:
		f.Kind = tar.TypeSymlink
		if f.Target, err = root.Readlink(name); err != nil {
			return nil, nil, err
		}
	case fs.ModeSocket:
		return f, nil, nil
	case fs.ModeDevice:
		f.Kind = tar.TypeBlock
	case fs.ModeDevice | fs.ModeCharDevice:
		f.Kind = tar.TypeChar
	default:
		return nil, nil, cluster.Errorf(cluster.CodeRejected, "%s has an unsupported file type: remove it from the volume", name)
	}
	if f.Kind != tar.TypeReg && f.Kind != tar.TypeDir {
		if f.Xattrs, err = readXattrsByName(root, name); err != nil {
			return nil, nil, fmt.Errorf("read %s: %w", name, err)
		}
		return f, nil, nil
	}
	if from, err = root.OpenFile(name, os.O_RDONLY|nonBlocking, 0); err != nil {
		return nil, nil, err
	}
	now, err := from.Stat()
	if err == nil && !os.SameFile(now, info) {
		err = fmt.Errorf("%s changed while it was being read", name)
	}
	if err == nil {
		f.Xattrs, err = readXattrs(from)
	}
	if err != nil {
		from.Close()
		return nil, nil, fmt.Errorf("read %s: %w", name, err)
	}
	return f, from, nil
}
