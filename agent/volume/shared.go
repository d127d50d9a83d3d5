// This file supports shared volumes, whose metadata is in the cluster state instead of a file.

package volume

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// OpenShared returns a Manager for one shared volume, which SetShared describes. It calls save to store
// the flags of the volume's content. It keeps its temporary copies in the directory of m.
func (m *Manager) OpenShared(save func(incomplete, owned bool) error, writer FileWriter) *Manager {
	return &Manager{writer: writer, scratchDir: m.scratchDir, saveShared: save, volumes: map[cluster.ID]volumeMeta{}, busy: map[cluster.ID]string{}}
}

// SetShared takes a current record of the volume, with its HostPath on this node.
func (m *Manager) SetShared(v cluster.Volume) {
	m.changeMu.Lock()
	defer m.changeMu.Unlock()
	m.put(volumeMeta{Volume: v, Half: v.Sharing.Incomplete, Owned: v.Sharing.Owned})
}

// save stores a volume's changed metadata. The caller holds changeMu.
func (m *Manager) save(r volumeMeta) error {
	if m.saveShared == nil {
		return r.write(filepath.Join(m.dir, r.Volume.ID.String()))
	}
	if old := m.volumes[r.Volume.ID]; old.Half == r.Half && old.Owned == r.Owned {
		return nil
	}
	return m.saveShared(r.Half, r.Owned)
}

// CleanUpRestore removes what an interrupted restore has left in a shared volume, as Open does for local
// ones. The node must have a claim for writing, so that no other node is restoring the volume.
func (m *Manager) CleanUpRestore(id cluster.ID) error {
	r, err := m.lookup(id)
	if err != nil {
		return err
	}
	staging, _ := m.stagingDir(r.Volume)
	if fstree.AsOwner(staging, func() error { _, err := os.Lstat(staging); return err }) != nil {
		return nil
	}
	release, err := m.Hold(id, "the files of an interrupted restore are being removed")
	if err != nil {
		return err
	}
	defer release()
	if m.AwaitsRestore(id) { // they may be the only copy
		return nil
	}
	return m.removeStaging(r.Volume)
}

// MakeSharedDir creates a volume's directory in a share, with the owner and mode in its parameters. If
// the server decides the owner, as with root_squash, the default mode lets the tasks of any user write.
func MakeSharedDir(path string, parameters map[string]string) error {
	owner, err := parseOwner(parameters)
	if err != nil {
		return err
	}
	parent, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer parent.Close()
	hasOwner := max(owner.uid, owner.gid) >= 0
	if hasOwner && treecopy.NewDestination(parent).Restricted() {
		return owner.mkdirAsOwner(path)
	}
	if err := owner.mkdir(path); err != nil || hasOwner || parameters["mode"] != "" {
		return err
	}
	info, err := os.Stat(path)
	if err != nil || fstree.OwnerOf(info).UID == os.Geteuid() {
		return err
	}
	return os.Chmod(path, 0o777)
}

// mkdirAsOwner is mkdir for a server that does not let root change owners.
func (o dirOwner) mkdirAsOwner(path string) error {
	parent := filepath.Dir(path)
	before, err := os.Stat(parent)
	if err != nil {
		return err
	}
	if err = os.Chmod(parent, 0o733); err == nil {
		err = fstree.Owner{UID: max(o.uid, 0), GID: max(o.gid, 0)}.Do(func() error { return dirOwner{uid: -1, gid: -1, mode: o.mode}.mkdir(path) })
	}
	if err := errors.Join(err, os.Chmod(parent, before.Mode())); err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if got := fstree.OwnerOf(info); o.uid >= 0 && got.UID != o.uid || o.gid >= 0 && got.GID != o.gid {
		return cluster.Errorf(cluster.CodeInvalid, "the file server decides the owners of files: "+
			"omit the owner, or use an NFS export with no_root_squash")
	}
	return nil
}

// PopulateWarning returns what a task's author must know before a directory of a volume is filled with
// the image's files, or "".
func PopulateWarning(dir string) string {
	if fstree.ProtocolOf(dir) == fstree.NoProtocol {
		return ""
	}
	root, err := fstree.OpenRoot(dir)
	if err != nil {
		return ""
	}
	defer root.Close()
	if !isEmptyDir(root, ".") || !treecopy.NewDestination(root).Restricted() {
		return ""
	}
	return "the file server restricts root, so the image's files can get another owner, and are not copied if the share is " +
		"not writable: if the task needs them unchanged, use an NFS export with no_root_squash"
}

// wasCreated reports whether the cluster has created the volume's directory, and can change its owner.
func (m *Manager) wasCreated(v cluster.Volume) bool {
	if v.Share != nil {
		return v.Sharing.Directory != "" && v.Share.Type != cluster.ShareSMB
	}
	return v.HostPath == DataPath(m.dir, v.ID)
}
