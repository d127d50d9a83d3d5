// This file stores backups in a local or mounted directory.

package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// dirStore is the path of a backup directory.
type dirStore string

const (
	// partialSuffix ends the names of files that are being written. They also start with a dot.
	partialSuffix = ".cluster-part"
	// partialFileTTL is the time after the last write at which a partial file counts as abandoned.
	partialFileTTL = 24 * time.Hour
)

type dirFile struct {
	*os.File
	path string // the final path
	done bool
}

func (d dirStore) create(_ context.Context, name string) (pendingFile, error) {
	to, err := os.CreateTemp(string(d), "."+name+"-*"+partialSuffix)
	if err != nil {
		d.removeStalePartials(time.Now()) // they may have filled the disk
		return nil, d.explainMissing(err)
	}
	if info, err := to.Stat(); err == nil { // a NAS has its own clock, and other nodes may be writing
		d.removeStalePartials(info.ModTime())
	}
	return &dirFile{File: to, path: filepath.Join(string(d), name)}, nil
}

// explainMissing adds a remedy if err means that the directory does not exist. The directory is
// never created, because backups would then fill the disk under an unmounted mount point.
func (d dirStore) explainMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return cluster.Errorf(cluster.CodeNotFound, "directory %s does not exist: create it, or mount its disk", d)
	}
	return err
}

// removeStalePartials removes partial files left by a process that was killed.
func (d dirStore) removeStalePartials(now time.Time) {
	entries, _ := os.ReadDir(string(d)) // creating the backup reports any error
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), ".") || !strings.HasSuffix(entry.Name(), partialSuffix) {
			continue // it can be the mount point of a dead share
		}
		if info, err := entry.Info(); err == nil && now.Sub(info.ModTime()) > partialFileTTL {
			_ = os.Remove(filepath.Join(string(d), entry.Name()))
		}
	}
}

// Write writes to the file. If the disk is full, the error includes the size written.
func (f *dirFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	return n, f.explainFull(err)
}

func (f *dirFile) explainFull(err error) error {
	if !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) {
		return err
	}
	size := int64(0)
	if info, err := f.Stat(); err == nil {
		size = info.Size()
	}
	return cluster.Errorf(cluster.CodeRejected, "the disk is full after %d MB, and the partial file was removed: free up disk space, or choose another destination (%w)", size>>20, err)
}

func (f *dirFile) expect(int64) {}

func (f *dirFile) flush() error { return f.explainFull(f.Sync()) }

func (f *dirFile) readBack() (io.ReadCloser, error) { return os.Open(f.Name()) }

func (f *dirFile) commit() error {
	if err := f.Close(); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), f.path); err != nil {
		return err
	}
	f.done = true
	return atomicfile.SyncDir(filepath.Dir(f.path))
}

func (f *dirFile) discard(bool) (left bool) {
	if !f.done {
		f.Close()
		_ = os.Remove(f.Name()) // otherwise removeStalePartials removes it later
	}
	return false
}

func (d dirStore) open(_ context.Context, name string) (io.ReadCloser, error) {
	from, err := os.Open(filepath.Join(string(d), name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, cluster.Errorf(cluster.CodeNotFound, "not found")
	}
	return from, err
}

func (d dirStore) list(context.Context) (files []listedFile, err error) {
	entries, err := os.ReadDir(string(d))
	for _, entry := range entries {
		if !entry.Type().IsRegular() {
			continue
		}
		files = append(files, listedFile{entry.Name(), func() (int64, error) {
			info, err := entry.Info()
			if err != nil {
				return 0, err
			}
			return info.Size(), nil
		}})
	}
	return files, d.explainMissing(err)
}

func (d dirStore) remove(_ context.Context, name string) error {
	if err := os.Remove(filepath.Join(string(d), name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove: %w", err)
	}
	return nil
}

func (dirStore) close() {}
