// This file adapts the writing of a tree to what a file server allows.

package treecopy

import (
	"archive/tar"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/cluster/cluster/internal/files/fstree"
)

// Destination writes the entries of a tree. It is not safe for concurrent use.
//
// Where an NFS server squashes root, it creates each file as its owner. If the server does not store
// an owner or an extended attribute, the file is written without it, and Warning says so.
type Destination struct {
	root     *os.Root
	protocol fstree.Protocol
	// restricted is set if the server does not let this process change owners.
	restricted bool
	losses     *losses
}

// losses has the first file, or "", that lacks each kind of metadata.
type losses struct{ owner, attributes string }

// NewDestination returns a Destination for root, which the caller closes afterwards.
func NewDestination(root *os.Root) *Destination {
	d := &Destination{root: root, protocol: fstree.ProtocolOf(root.Name()), losses: new(losses)}
	d.restricted = d.protocol == fstree.SMB || d.protocol == fstree.NFS && squashesRoot(root)
	return d
}

// ProbePrefix starts the name of a file that NewDestination briefly creates on NFS.
const ProbePrefix = ".cluster-probe-"

// squashesRoot also reports true if root cannot write at all.
func squashesRoot(root *os.Root) bool {
	if os.Geteuid() != 0 {
		return false
	}
	name := ProbePrefix + rand.Text()
	probe, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return true
	}
	defer root.Remove(name)
	defer probe.Close()
	info, err := probe.Stat()
	return err != nil || fstree.OwnerOf(info).UID != 0
}

// Restricted reports whether a file server keeps this process from changing owners.
func (d *Destination) Restricted() bool { return d.restricted }

// Warning describes the metadata that the server has not stored, or is "".
func (d *Destination) Warning() string { return d.losses.warning() }

func (l *losses) warning() string {
	var parts []string
	if l.owner != "" {
		parts = append(parts, fmt.Sprintf("the file server has not kept the owners of some files, such as %.200q: "+
			"if a task needs them, use an NFS export with no_root_squash", l.owner))
	}
	if l.attributes != "" {
		parts = append(parts, fmt.Sprintf("the file server has not kept the extended attributes of some files, such as %.200q", l.attributes))
	}
	return strings.Join(parts, "; ")
}

// create calls op, which creates the entry and nothing else, as the entry's owner if that is needed.
func (d *Destination) create(h *tar.Header, op func() error) error {
	if !d.restricted || d.protocol == fstree.SMB {
		return op()
	}
	if err := (fstree.Owner{UID: h.Uid, GID: h.Gid}).Do(op); !errors.Is(err, fs.ErrPermission) {
		return err
	}
	return fstree.AsOwnerIn(d.root, path.Dir(h.Name), op)
}

// workingMode is the access to a directory that is needed to fill it.
func (d *Destination) workingMode() fs.FileMode {
	if d.restricted {
		return 0o777 // its entries are created by their owners
	}
	return 0o700
}

// Mkdir creates a directory. The caller calls SetMetadata once it has its content.
func (d *Destination) Mkdir(h *tar.Header) error {
	return d.mkdir(h, d.workingMode())
}

func (d *Destination) mkdir(h *tar.Header, mode fs.FileMode) error {
	return d.create(h, func() error {
		if err := d.root.Mkdir(h.Name, 0o700); err != nil || !d.restricted {
			return err
		}
		return d.root.Chmod(h.Name, mode)
	})
}

// MakeStaging creates a directory for a tree whose entries are then moved up to the top directory.
func (d *Destination) MakeStaging(name string) error {
	if !d.restricted {
		return fstree.WithAccess(d.root, func() error { return d.root.Mkdir(name, 0o700) }, ".")
	}
	top, err := fstree.Lstat(d.root, ".")
	if err != nil {
		return err
	}
	owner := fstree.OwnerOf(top) // so exactly those who can move entries up can create them
	return d.mkdir(&tar.Header{Name: name, Uid: owner.UID, Gid: owner.GID}, top.Mode().Perm()|0o700)
}

// reopen lets a directory that has its final mode be filled again.
func (d *Destination) reopen(name string, dir fs.FileInfo) error {
	if d.restricted && name == "." {
		return nil
	}
	return fstree.AsOwnerIn(d.root, name, func() error { return d.root.Chmod(name, dir.Mode()|d.workingMode()) })
}

// asCurrentOwner calls apply with the metadata that the entry can have, as the entry's current owner. The
// top directory keeps its mode if it cannot get its owner, who would be locked out otherwise.
func (d *Destination) asCurrentOwner(h *tar.Header, apply func(*tar.Header) error) error {
	if !d.restricted {
		return apply(h)
	}
	info, err := fstree.Lstat(d.root, h.Name)
	if err != nil {
		return err
	}
	owner, possible := fstree.OwnerOf(info), *h
	if owner != (fstree.Owner{UID: h.Uid, GID: h.Gid}) {
		if d.losses.owner == "" && (h.Name != "." || h.Uid != 0) {
			d.losses.owner = h.Name
		}
		possible.Mode &^= 0o6000 // setuid and setgid would grant the rights of another user
	}
	if h.Name == "." && (owner.UID != h.Uid || d.protocol == fstree.SMB) {
		return nil
	}
	return owner.Do(func() error { return apply(&possible) })
}

// CopyDirMetadata gives the directory to the owner, mode, extended attributes and time of from, as
// far as a [Destination] can.
func CopyDirMetadata(from, to string) error {
	source, err := fstree.OpenRoot(from)
	if err != nil {
		return err
	}
	defer source.Close()
	e, dir, err := OpenEntry(source, ".")
	if err != nil {
		return err
	}
	dir.Close()
	target, err := fstree.OpenRoot(to)
	if err != nil {
		return err
	}
	defer target.Close()
	return NewDestination(target).SetMetadata(e.TarHeader())
}
