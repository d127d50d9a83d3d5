// This file lists the files of a volume, and replaces some of them with exact copies.

package volume

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// WriteFiles writes the named files and directories of dir as a backup stream, with the directories above
// them. It calls check last. If that fails, the stream is incomplete, so its reader changes nothing.
func WriteFiles(ctx context.Context, to io.Writer, dir string, names []filetree.Name, check func() error) error {
	root, err := fstree.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	w, above := newStreamWriter(to), map[filetree.Name]bool{}
	write := func(name string, err error) error {
		if err = errors.Join(err, context.Cause(ctx)); err != nil {
			return err
		}
		return w.WriteEntry(root, name)
	}
	var writeDir func(filetree.Name) error
	writeDir = func(name filetree.Name) error {
		if above[name] {
			return nil
		}
		above[name] = true
		return write(string(name), writeDir(name.Dir()))
	}
	if err := w.writeMagic(Info{}); err != nil {
		return err
	}
	for _, name := range names {
		info, err := fstree.Lstat(root, string(name))
		if err == nil && name != "." {
			err = writeDir(name.Dir())
		}
		if err == nil && info.IsDir() {
			err = treecopy.Walk(root, string(name), write)
		} else {
			err = write(string(name), err)
		}
		if err != nil {
			return err
		}
	}
	if err := check(); err != nil {
		return err
	}
	_, err = w.writeTrailer()
	return err
}

// ListFiles visits the volume's files, each directory before its content. With names, it visits only those,
// and reads their digests. Tasks may be using the volume.
func (m *Manager) ListFiles(ctx context.Context, id cluster.ID, names []filetree.Name, visit func(filetree.File) error) error {
	_, root, err := m.openRoot(id)
	if err != nil {
		return err
	}
	defer root.Close()
	each := func(name string, err error) error {
		var f filetree.File
		if err = errors.Join(err, context.Cause(ctx)); err == nil {
			f, err = describeFile(root, name, len(names) > 0)
		}
		switch {
		case errors.Is(err, fs.ErrNotExist) && name != ".": // a task has removed it
			return nil
		case err != nil || f.Type == 0:
			return err
		}
		return visit(f)
	}
	if len(names) == 0 {
		return treecopy.Walk(root, ".", each)
	}
	for _, name := range names {
		if err := each(string(name), nil); err != nil {
			return err
		}
	}
	return nil
}

func describeFile(root *os.Root, name string, readContent bool) (f filetree.File, err error) {
	e, file, err := treecopy.OpenEntry(root, name)
	if err != nil {
		return f, err
	}
	defer file.Close()
	f = filetree.File{Name: filetree.Name(name), Type: e.Kind, Size: e.Size, ModTime: e.ModTime.UnixNano(),
		Attributes: filetree.Attributes{Mode: e.Mode, UID: e.UID, GID: e.GID}}
	if e.Kind != tar.TypeReg {
		f.Digest, err = filetree.Digest(f, strings.NewReader(e.Target))
	} else if readContent {
		f.Digest, err = filetree.Digest(f, file)
	}
	return f, err
}

// Patch applies a patch, whose Copy is in a stream of WriteFiles. The volume stays unchanged until the
// whole stream is verified and on disk. The caller must hold the volume (see Hold), and no task may be
// using it, because a task could redirect the writes with symlinks.
func (m *Manager) Patch(ctx context.Context, id cluster.ID, p filetree.Patch, from io.Reader) (warning string, err error) {
	if slices.ContainsFunc(slices.Concat(p.Remove, p.Copy), func(name filetree.Name) bool { return name == "." || name == "" }) {
		return "", cluster.Errorf(cluster.CodeInvalid, "the top directory of a volume cannot be replaced: restore the volume instead")
	}
	r, err := m.lookup(id)
	if err == nil {
		err = r.checkUsable()
	}
	if err != nil {
		return "", err
	}
	staging, _ := m.stagingDir(r.Volume)
	parent, err := fstree.OpenRoot(filepath.Dir(staging))
	if err != nil {
		return "", err
	}
	defer parent.Close()
	defer func() { err = errors.Join(err, m.removeStaging(r.Volume)) }()
	if len(p.Copy) > 0 {
		if warning, err = m.stage(ctx, id, parent, p.Copy, from); err != nil {
			return "", fmt.Errorf("the volume is unchanged: %w", err)
		}
	}
	data, err := filepath.Rel(parent.Name(), r.Volume.HostPath)
	if err != nil {
		return "", err
	}
	lost, err := commitPatch(parent, data, p)
	if err != nil {
		return "", fmt.Errorf("only some files were changed: %w", err)
	}
	return strings.Trim(warning+"; "+lost, "; "), treecopy.SyncFilesystem(r.Volume.HostPath)
}

// stage extracts a stream into the staging directory, and checks that it has the named files.
func (m *Manager) stage(ctx context.Context, id cluster.ID, parent *os.Root, names []filetree.Name, from io.Reader) (warning string, err error) {
	if err := fstree.RemoveAllIn(parent, stagingDirName); err != nil {
		return "", err
	}
	if err := m.updateMetadata(id, func(r *volumeMeta) { r.Filling = true }); err != nil {
		return "", err
	}
	if err := treecopy.NewDestination(parent).MakeStaging(stagingDirName); err != nil {
		return "", err
	}
	sum, err := m.writer.ExtractBackup(ctx, from, filepath.Join(parent.Name(), stagingDirName))
	if err != nil {
		return "", err
	}
	for _, name := range names {
		if _, err := fstree.Lstat(parent, path.Join(stagingDirName, string(name))); err != nil {
			return "", cluster.Errorf(cluster.CodeInvalid, "the archive lacks %.200q", name)
		}
	}
	return sum.Warning, nil
}

// commitPatch changes the directory data in parent, which also has the staging directory.
func commitPatch(parent *os.Root, data string, p filetree.Patch) (warning string, _ error) {
	root, err := fstree.OpenRoot(filepath.Join(parent.Name(), data))
	if err != nil {
		return "", err
	}
	defer root.Close()
	for _, name := range p.Remove {
		if err := fstree.RemoveAllIn(root, string(name)); err != nil {
			return "", err
		}
	}
	for _, name := range p.Copy {
		if err := moveIn(parent, root, data, name); err != nil {
			return "", err
		}
	}
	to := treecopy.NewDestination(root)
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(p.Attributes))) {
		if err := setAttributes(root, to, string(name), p.Attributes[name]); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", fmt.Errorf("%.300s: %w", name, err)
		}
	}
	return to.Warning(), nil
}

// moveIn moves a staged file to its place. No directory above it may be a symlink, which could lead from
// the volume's data to its metadata.
func moveIn(parent, root *os.Root, data string, name filetree.Name) error {
	from, to := path.Join(stagingDirName, string(name)), path.Join(data, string(name))
	for dir := name.Dir(); dir != "."; dir = dir.Dir() {
		info, err := fstree.Lstat(root, string(dir))
		if err != nil {
			return err
		}
		if staged, err := fstree.Lstat(parent, path.Join(stagingDirName, string(dir))); err != nil || !staged.IsDir() || !info.IsDir() {
			return cluster.Errorf(cluster.CodeRejected, "%.200q is not a directory", dir)
		}
	}
	return fstree.AsOwnerIn(parent, from, func() error {
		return fstree.WithAccess(parent, func() error { return parent.Rename(from, to) }, from, path.Dir(to))
	})
}

func setAttributes(root *os.Root, to *treecopy.Destination, name string, a filetree.Attributes) error {
	e, file, err := treecopy.OpenEntry(root, name)
	if err != nil || file == nil {
		return err
	}
	file.Close()
	e.Mode, e.UID, e.GID = a.Mode&0o7777, a.UID, a.GID
	return to.SetMetadata(e.TarHeader())
}
