// This file copies the files of a tar archive into a volume, which tasks may be using.

package volume

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"syscall"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// CopyIn extracts an uncompressed tar archive over the volume's content, and keeps its other files.
// The archive is spooled and checked first, so one that is truncated or refused changes nothing.
// Tasks may be using the volume. None starts while the files are written.
func (m *Manager) CopyIn(ctx context.Context, id cluster.ID, from io.Reader) error {
	_, err := m.CopyInWithWarning(ctx, id, from)
	return err
}

// CopyInWithWarning is CopyIn, and also describes the metadata that a file server has not stored.
func (m *Manager) CopyInWithWarning(ctx context.Context, id cluster.ID, from io.Reader) (warning string, err error) {
	r, release, err := m.holdForCopy(id) // refuse before the upload
	if err != nil {
		return "", err
	}
	release()
	if warning, err = m.copyIn(ctx, r.Volume, from); err != nil {
		return "", fmt.Errorf("copy files to volume %q: %w", r.Volume.Name, err)
	}
	return warning, nil
}

func (m *Manager) holdForCopy(id cluster.ID) (r volumeMeta, release func(), err error) {
	if release, err = m.Hold(id, "files are being copied into it"); err != nil {
		return r, nil, err
	}
	if r, err = m.lookup(id); err == nil {
		err = r.checkUsable()
	}
	if cluster.CodeOf(err) == cluster.CodeUnavailable { // a move or restore does not end soon
		err = cluster.Errorf(cluster.CodeRejected, "%v", err)
	}
	if err != nil {
		release()
		return r, nil, err
	}
	return r, release, nil
}

func (m *Manager) copyIn(ctx context.Context, v cluster.Volume, from io.Reader) (warning string, _ error) {
	spool, err := os.CreateTemp(m.scratchDir, newPrefix+"upload-*") // Open removes it after a crash
	if err != nil {
		return "", err
	}
	defer os.Remove(spool.Name())
	defer spool.Close()
	upload := io.TeeReader(bufio.NewReaderSize(from, treecopy.ChunkSize), &spoolWriter{file: spool})
	if err := treecopy.ReadArchive(ctx, upload, checkCopyEntry); err != nil {
		return "", fmt.Errorf("the volume is unchanged: %w", err)
	}
	_, release, err := m.holdForCopy(v.ID)
	if err != nil {
		return "", err
	}
	defer release()
	root, err := fstree.OpenRoot(v.HostPath)
	if err != nil {
		return "", err
	}
	defer root.Close()
	ctx = context.WithoutCancel(ctx) // a caller that disconnects must not leave a file half written
	if err := readSpool(ctx, spool, conflictChecker{root, map[string]bool{}}.check); err != nil {
		return "", fmt.Errorf("the volume is unchanged: %w", err)
	}
	if err := m.ShareIfNew(v.ID.String()); err != nil {
		return "", err
	}
	uploaded, err := m.writer.ExtractUpload(ctx, spool, v.HostPath)
	if err == nil && uploaded.Owned {
		err = m.updateMetadata(v.ID, func(r *volumeMeta) { r.Owned = true })
	}
	return uploaded.Warning, err
}

// spoolReserve is the disk space that an upload leaves free, in bytes.
const spoolReserve = 64 << 20

// spoolWriter writes to a file until its disk is nearly full.
type spoolWriter struct {
	file      *os.File
	unchecked int // bytes since the last check
}

func (w *spoolWriter) Write(p []byte) (int, error) {
	if w.unchecked += len(p); w.unchecked >= spoolReserve/16 {
		w.unchecked = 0
		if free := freeBytes(w.file.Name()); free >= 0 && free < spoolReserve {
			return 0, fmt.Errorf("store the upload in %s: %w", filepath.Dir(w.file.Name()), syscall.ENOSPC)
		}
	}
	return w.file.Write(p)
}

// checkCopyEntry rejects the types of entries that CopyIn does not extract.
func checkCopyEntry(h *tar.Header, _ io.Reader) error {
	switch {
	case h.Name == "." && h.Typeflag != tar.TypeDir:
		return cluster.Errorf(cluster.CodeInvalid, "the top of the volume must be a directory")
	case h.Typeflag == tar.TypeDir, h.Typeflag == tar.TypeReg, h.Typeflag == tar.TypeSymlink:
		return nil
	case h.Typeflag == tar.TypeLink && filepath.IsLocal(h.Linkname):
		return nil
	}
	return cluster.Errorf(cluster.CodeInvalid, "only directories, regular files and links can be copied")
}

// conflictChecker finds the entries of an archive that cannot be extracted over a directory.
type conflictChecker struct {
	root     *os.Root
	replaced map[string]bool // symlinks that directories replace, and the directories below them
}

func (c conflictChecker) check(h *tar.Header, _ io.Reader) error {
	if c.replaced[path.Dir(h.Name)] {
		c.replaced[h.Name] = true
		return nil
	}
	info, err := fstree.Lstat(c.root, h.Name)
	isDir := h.Typeflag == tar.TypeDir
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil: // a parent is a file, or a symlink that leaves the volume
		return cluster.Errorf(cluster.CodeRejected, "%v", err)
	case isDir && info.Mode().Type() == fs.ModeSymlink:
		c.replaced[h.Name] = true
	case isDir && !info.IsDir():
		return cluster.Errorf(cluster.CodeRejected, "a directory cannot replace the file in the volume: remove that file first")
	case !isDir && info.IsDir() && !isEmptyDir(c.root, h.Name):
		return cluster.Errorf(cluster.CodeRejected, "a file cannot replace the directory in the volume: remove that directory first")
	}
	return nil
}

func isEmptyDir(root *os.Root, name string) bool {
	var dir *os.File
	err := fstree.AsOwnerIn(root, name, func() (err error) {
		dir, err = root.OpenFile(name, os.O_RDONLY|treecopy.OnlyDirectory, 0)
		return err
	})
	if err != nil {
		return false
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return err == io.EOF
}
