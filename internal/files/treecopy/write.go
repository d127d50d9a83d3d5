// This file creates files and sets their metadata.

package treecopy

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/cluster/cluster/internal/files/fstree"
)

// ChunkSize is the size of the I/O buffer.
const ChunkSize = 1 << 20

// Create creates a non-directory entry. fill writes the content of a regular file.
func (d *Destination) Create(h *tar.Header, fill func(*os.File) error) error {
	switch h.Typeflag {
	case tar.TypeLink:
		return d.create(h, func() error { return d.root.Link(path.Clean(h.Linkname), h.Name) })
	case tar.TypeSymlink:
		if err := d.create(h, func() error { return d.root.Symlink(h.Linkname, h.Name) }); err != nil {
			return err
		}
		return d.asCurrentOwner(h, d.setMetadataUnopened)
	case tar.TypeFifo:
		err := d.create(h, func() error { return makePipe(d.root, h.Name) })
		if err != nil && d.protocol == fstree.SMB {
			return fmt.Errorf("create named pipe %.200q: %w: remove it, or use NFS instead of SMB", h.Name, err)
		}
		if err != nil {
			return err
		}
		return d.SetMetadata(h)
	case tar.TypeChar, tar.TypeBlock: // never open a device: that has side effects
		if err := makeDevice(d.root, h); err != nil {
			return err
		}
		return d.asCurrentOwner(h, d.setMetadataUnopened)
	}
	var to *os.File
	err := d.create(h, func() (err error) {
		to, err = d.root.OpenFile(h.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		return err
	})
	if err != nil {
		return err
	}
	defer to.Close()
	if err = fill(to); err == nil {
		err = d.setFileMetadata(to, h)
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

// setOwner sets a file's owner if the process is root, and the server lets it.
func (d *Destination) setOwner(chown func(uid, gid int) error, h *tar.Header) error {
	if os.Geteuid() != 0 || d.restricted {
		return nil
	}
	return chown(h.Uid, h.Gid)
}

// setFileMetadata is SetMetadata for an open file.
func (d *Destination) setFileMetadata(to *os.File, h *tar.Header) error {
	return d.asCurrentOwner(h, func(h *tar.Header) error { return d.setMetadata(to, h) })
}

// setMetadata applies the owner, mode, extended attributes and times, in an order in which no step
// undoes an earlier one.
func (d *Destination) setMetadata(to *os.File, h *tar.Header) error {
	if err := d.setOwner(to.Chown, h); err != nil {
		return err
	}
	// Setting a user attribute requires write permission, which the mode or an ACL may take away.
	set := func(name, value string) error { return setXattr(to, name, value) }
	if err := d.setXattrs(set, h, true); err != nil {
		return err
	}
	if d.protocol != fstree.SMB { // it has only a read-only flag, which also keeps the time from being set
		if err := to.Chmod(h.FileInfo().Mode()); err != nil {
			return err
		}
	}
	if err := d.setXattrs(set, h, false); err != nil {
		return err
	}
	return fstree.SetTime(d.root, h.Name, h.ModTime)
}

// setMetadataUnopened is setMetadata for a symlink or a device file, which cannot have user
// attributes.
func (d *Destination) setMetadataUnopened(h *tar.Header) error {
	if err := d.setOwner(func(uid, gid int) error { return d.root.Lchown(h.Name, uid, gid) }, h); err != nil {
		return err
	}
	if h.Typeflag != tar.TypeSymlink {
		if err := d.root.Chmod(h.Name, h.FileInfo().Mode().Perm()); err != nil {
			return err
		}
	}
	if err := d.setXattrs(func(name, value string) error { return setXattrByName(d.root, h.Name, name, value) }, h, false); err != nil {
		return err
	}
	return fstree.SetTime(d.root, h.Name, h.ModTime)
}

// setXattrs sets either the extended attributes in the "user" namespace or all the others.
func (d *Destination) setXattrs(set func(name, value string) error, h *tar.Header, user bool) error {
	for key, value := range h.PAXRecords {
		name, is := strings.CutPrefix(key, PAXXattrPrefix)
		if !is || strings.HasPrefix(name, "user.") != user {
			continue
		}
		switch err := set(name, value); {
		case err == nil:
		case d.protocol != fstree.NoProtocol && (errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrPermission)):
			d.losses.attributes = cmp.Or(d.losses.attributes, h.Name)
		default:
			return fmt.Errorf("set attribute %.100q: %w", name, err)
		}
	}
	return nil
}

// SetMetadata applies the owner, mode, extended attributes and times of a directory or a named pipe.
func (d *Destination) SetMetadata(h *tar.Header) error { return d.openAndSetMetadata(h, nonBlocking) }

func (d *Destination) openAndSetMetadata(h *tar.Header, flags int) error {
	return d.asCurrentOwner(h, func(h *tar.Header) error {
		to, err := d.root.OpenFile(h.Name, os.O_RDONLY|flags, 0)
		if err != nil {
			return err
		}
		defer to.Close()
		return d.setMetadata(to, h)
	})
}
