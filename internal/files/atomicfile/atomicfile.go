// Package atomicfile replaces files atomically: it writes a temporary file and renames it, so that
// a reader sees either the old or the new content. New files have mode 0600. Each caller states
// which fsync calls it needs.
package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
)

// Durability specifies what survives a power loss. All levels survive a crash of the process.
type Durability int

const (
	// NoSync calls no fsync. After a power loss, the file can be empty or partial.
	NoSync Durability = iota
	// SyncFile syncs the content. After a power loss, the file has the old or the new content.
	SyncFile
	// SyncAll also syncs the directory. After a power loss, the file has the new content.
	SyncAll
)

// TempSuffix ends the name of the temporary file of Write.
const TempSuffix = ".tmp"

// Write replaces a file that has one writer at a time. The next call reuses a temporary file that a
// crash has left, so they do not accumulate.
func Write(path string, data []byte, d Durability) error {
	f, err := CreateNamed(path, path+TempSuffix)
	if err != nil {
		return err
	}
	return f.writeAndCommit(data, d)
}

// WriteConcurrent replaces a file that other goroutines or processes may be replacing too.
func WriteConcurrent(path string, data []byte, d Durability) error {
	f, err := Create(path)
	if err != nil {
		return err
	}
	return f.writeAndCommit(data, d)
}

// WriteVia is like Write, with the temporary file temp, which must be on the same file system.
func WriteVia(path, temp string, data []byte, d Durability) error {
	f, err := CreateNamed(path, temp)
	if err != nil {
		return err
	}
	return f.writeAndCommit(data, d)
}

// fileSystem is an *os.Root or the whole host.
type fileSystem interface {
	Open(name string) (*os.File, error)
	Rename(from, to string) error
	Remove(name string) error
}

type hostFileSystem struct{}

func (hostFileSystem) Open(name string) (*os.File, error) { return os.Open(name) }
func (hostFileSystem) Rename(from, to string) error       { return os.Rename(from, to) }
func (hostFileSystem) Remove(name string) error           { return os.Remove(name) }

// File is a temporary file that Commit renames to its target. The caller defers Discard, and does
// not call Close.
type File struct {
	*os.File
	fs           fileSystem
	temp, target string
	renamed      bool
}

// Create starts to replace path, with a hidden temporary file of a unique name beside it. A crash
// leaves that file behind; see [RemoveLeftovers].
func Create(path string) (*File, error) {
	file, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return nil, err
	}
	return &File{File: file, fs: hostFileSystem{}, temp: file.Name(), target: path}, nil
}

// RemoveLeftovers removes the temporary files that interrupted calls of [Create] and [WriteConcurrent]
// have left in dir. No such call may be in progress, and dir must not hold users' files, because only
// the names tell them apart. A missing directory is not an error.
func RemoveLeftovers(dir string) error {
	entries, err := os.ReadDir(dir)
	if os.IsNotExist(err) {
		return nil
	}
	for _, entry := range entries {
		if entry.Type().IsRegular() && isUniqueTemp(entry.Name()) {
			err = errors.Join(err, os.Remove(filepath.Join(dir, entry.Name())))
		}
	}
	return err
}

// isUniqueTemp reports whether Create can have chosen the name.
func isUniqueTemp(name string) bool {
	dash := strings.LastIndexByte(name, '-')
	_, err := strconv.ParseUint(name[dash+1:], 10, 32)
	return dash > 1 && name[0] == '.' && err == nil
}

// CreateNamed starts to replace path, with the temporary file temp, which it truncates.
func CreateNamed(path, temp string) (*File, error) {
	file, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	return &File{File: file, fs: hostFileSystem{}, temp: temp, target: path}, nil
}

// CreateIn starts to replace a file in a directory that untrusted processes can change. No step
// leaves root. It fails if temp exists, even as a symlink.
func CreateIn(root *os.Root, path, temp string) (*File, error) {
	file, err := root.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	return &File{File: file, fs: root, temp: temp, target: path}, nil
}

// fsync is a variable so that tests can observe it.
var fsync = (*os.File).Sync

// Commit closes the file and renames it to its target. After an error the target is unchanged,
// unless only the sync of the directory failed.
func (f *File) Commit(d Durability) (err error) {
	if d >= SyncFile {
		err = fsync(f.File)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := f.fs.Rename(f.temp, f.target); err != nil {
		return err
	}
	f.renamed = true
	if d < SyncAll {
		return nil
	}
	return syncDir(f.fs, filepath.Dir(f.target))
}

// Discard closes and removes the temporary file, unless Commit has renamed it.
func (f *File) Discard() {
	if !f.renamed {
		f.Close()
		f.fs.Remove(f.temp)
	}
}

func (f *File) writeAndCommit(data []byte, d Durability) error {
	defer f.Discard()
	if _, err := f.Write(data); err != nil {
		return err
	}
	return f.Commit(d)
}

// SyncDir flushes a directory's entries to disk. It does nothing where that is not supported: on
// Windows and on some network file systems.
func SyncDir(path string) error { return syncDir(hostFileSystem{}, path) }

func syncDir(fs fileSystem, path string) error {
	dir, err := fs.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	err = fsync(dir)
	if runtime.GOOS == "windows" || errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL) {
		return nil
	}
	return err
}
