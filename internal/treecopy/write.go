// This file creates files and sets their metadata.

package treecopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"os"
	"path"
	"strings"

	"github.com/cluster/cluster/internal/fstree"
)

// ChunkSize is the size of the I/O buffer.
const ChunkSize = 1 << 20

// CreateEntry creates a non-directory entry. fill writes the content of a regular file.
func CreateEntry(root *os.Root, h *tar.Header, fill func(*os.File) error) error {
	switch h.Typeflag {
	case tar.TypeLink:
		return root.Link(path.Clean(h.Linkname), h.Name)
	case tar.TypeSymlink:
		if err := root.Symlink(h.Linkname, h.Name); err != nil {
			return err
		}
		return setMetadataUnopened(root, h)
	case tar.TypeFifo:
		if err := makePipe(root, h.Name); err != nil {
			return err
		}
		return SetMetadataByName(root, h)
	case tar.TypeChar, tar.TypeBlock: // never open a device: that has side effects
		if err := makeDevice(root, h); err != nil {
			return err
		}
		return setMetadataUnopened(root, h)
	}
	to, err := root.OpenFile(h.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer to.Close()
	if err = fill(to); err == nil {
		err = setMetadata(root, to, h)
	}
	return errors.Join(err, to.Close())
}

// WritebackWriter writes to a file and starts writeback early, which shortens the final sync. It
// also hides the file's ReadFrom, so that io.CopyBuffer uses its buffer.
type WritebackWriter struct {
	File             *os.File
	written, flushed int64
}

// Write implements io.Writer.
func (w *WritebackWriter) Write(p []byte) (int, error) {
	n, err := w.File.Write(p)
	if w.written += int64(n); w.written-w.flushed >= 8*ChunkSize {
		startWriteback(w.File, w.flushed, w.written-w.flushed)
		w.flushed = w.written
	}
	return n, err
}

// setOwner sets a file's owner if the process is root.
func setOwner(chown func(uid, gid int) error, h *tar.Header) error {
	if os.Geteuid() != 0 {
		return nil
	}
	return chown(h.Uid, h.Gid)
}

// setMetadata applies the owner, mode, extended attributes and times, in an order in which no step
// undoes an earlier one.
func setMetadata(root *os.Root, to *os.File, h *tar.Header) error {
	if err := setOwner(to.Chown, h); err != nil {
		return err
	}
	// Setting a user attribute requires write permission, which the mode or an ACL may take away.
	set := func(name, value string) error { return setXattr(to, name, value) }
	if err := setXattrs(set, h, true); err != nil {
		return err
	}
	if err := to.Chmod(h.FileInfo().Mode()); err != nil {
		return err
	}
	if err := setXattrs(set, h, false); err != nil {
		return err
	}
	return fstree.SetTime(root, h.Name, h.ModTime)
}

// setMetadataUnopened is setMetadata for a symlink or a device file, which cannot have user
// attributes.
func setMetadataUnopened(root *os.Root, h *tar.Header) error {
	if err := setOwner(func(uid, gid int) error { return root.Lchown(h.Name, uid, gid) }, h); err != nil {
		return err
	}
	if h.Typeflag != tar.TypeSymlink {
		if err := root.Chmod(h.Name, h.FileInfo().Mode().Perm()); err != nil {
			return err
		}
	}
	if err := setXattrs(func(name, value string) error { return setXattrByName(root, h.Name, name, value) }, h, false); err != nil {
		return err
	}
	return fstree.SetTime(root, h.Name, h.ModTime)
}

// setXattrs sets either the extended attributes in the "user" namespace or all the others.
func setXattrs(set func(name, value string) error, h *tar.Header, user bool) error {
	for key, value := range h.PAXRecords {
		if name, is := strings.CutPrefix(key, PAXXattrPrefix); is && strings.HasPrefix(name, "user.") == user {
			if err := set(name, value); err != nil {
				return fmt.Errorf("set attribute %.100q: %w", name, err)
			}
		}
	}
	return nil
}

// SetMetadataByName is setMetadata for a directory or a named pipe.
func SetMetadataByName(root *os.Root, h *tar.Header) error {
	to, err := root.OpenFile(h.Name, os.O_RDONLY|nonBlocking, 0)
	if err != nil {
		return err
	}
	defer to.Close()
	return setMetadata(root, to, h)
}
