// This file lists and restores the files of a backup.

package restic

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/text/bytesize"
)

// treeNode is an element of the output of `restic cat tree`. Unlike `restic ls`, that keeps names that
// are not UTF-8.
type treeNode struct {
	Name     string // with Go's escapes
	Type     string
	Mode     fs.FileMode
	Mtime    time.Time
	UID, GID int
	Size     int64
}

var tarTypes = map[string]byte{"file": tar.TypeReg, "dir": tar.TypeDir, "symlink": tar.TypeSymlink,
	"fifo": tar.TypeFifo, "chardev": tar.TypeChar, "dev": tar.TypeBlock}

func (n treeNode) file(dir filetree.Name) (filetree.File, error) {
	name, err := strconv.Unquote(`"` + n.Name + `"`)
	return filetree.File{Name: filetree.Name(path.Join(string(dir), name)), Type: tarTypes[n.Type], Size: n.Size, ModTime: n.Mtime.UnixNano(),
		Attributes: filetree.Attributes{Mode: treecopy.UnixMode(n.Mode), UID: n.UID, GID: n.GID}}, err
}

// Files returns the files in a directory of a snapshot, sorted by name, or the named file if it is not a
// directory. The error matches fs.ErrNotExist if there is neither.
func (r *Repository) Files(ctx context.Context, snapshot string, name filetree.Name) ([]filetree.File, error) {
	files, err := r.readDir(ctx, snapshot, name)
	if !errors.Is(err, fs.ErrNotExist) || name == "." {
		return files, err
	}
	files, err = r.readDir(ctx, snapshot, name.Dir())
	if files = slices.DeleteFunc(files, func(f filetree.File) bool { return f.Name != name }); err == nil && len(files) == 0 {
		err = fs.ErrNotExist
	}
	return files, err
}

func (r *Repository) readDir(ctx context.Context, snapshot string, dir filetree.Name) (files []filetree.File, err error) {
	var tree struct{ Nodes []treeNode }
	err = r.output(ctx, &tree, "cat", "tree", "--no-lock", "--json", snapshot+":"+snapshotPath(dir))
	if printed(err, ": not found;") || printed(err, ": not a directory;") {
		return nil, fs.ErrNotExist
	}
	for _, node := range tree.Nodes {
		file, err := node.file(dir)
		if err != nil {
			return nil, fmt.Errorf("read the output of restic cat: %w", err)
		}
		files = append(files, file)
	}
	return files, err
}

func snapshotPath(name filetree.Name) string {
	return path.Join("/", treecopy.StubTreeName, string(name))
}

// Restored is a temporary directory with restored files.
type Restored struct{ temp string }

// Dir returns the directory that corresponds to the top of the volume.
func (r Restored) Dir() string { return filepath.Join(r.temp, treecopy.StubTreeName) }

// Close removes the files.
func (r Restored) Close() error { return fstree.RemoveAll(r.temp) }

var globEscaper = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// Restore restores one path of a snapshot, or "." for all, and verifies its checksums. It stops before
// the disk is full. The error matches fs.ErrNotExist if the snapshot lacks the path.
//
// `restic dump` would need no space, but it drops hard links and pipes, and makes a request per file.
func (r *Repository) Restore(ctx context.Context, snapshot string, name filetree.Name, progress func(bytes int64)) (Restored, error) {
	temp, err := r.Dir.newTemp()
	if err != nil {
		return Restored{}, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer r.trimCache() // if it fails, the next restore tries again
	restored, free := Restored{temp}, freeBytes(temp)
	errFull := cluster.Errorf(cluster.CodeRejected, "the restore needs temporary space for the files, but %s has only %s free: "+
		"free up disk space", r.Dir, bytesize.Format(free))
	err = r.run(ctx, invocation{
		args: []string{"restore", "--json", "--no-lock", "--sparse", "--target", temp, "--include", globEscaper.Replace(snapshotPath(name)), snapshot},
		stdout: &lineWriter{each: func(line []byte) {
			var event struct {
				Done int64 `json:"bytes_restored"`
			}
			if json.Unmarshal(line, &event) == nil && event.Done > 0 {
				progress(event.Done)
			}
			if freeBytes(temp) < min(free/10, 1<<30) {
				cancel(errFull)
			}
		}}})
	if printed(err, "no space left") || context.Cause(ctx) == errFull {
		err = errFull
	} else if err == nil {
		_, err = os.Lstat(restored.Dir())
	}
	if err != nil {
		return Restored{}, errors.Join(err, restored.Close())
	}
	return restored, nil
}
