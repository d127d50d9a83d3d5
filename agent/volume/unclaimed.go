// This file determines whether a task may take ownership of a new volume.

package volume

import (
	"os"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// Unclaimed reports whether the cluster created the volume, it has no configured or copied owner, and
// it is empty. The first task that writes to such a volume may take ownership of it. If id is not a
// volume's ID, the result is false.
func (m *Manager) Unclaimed(id string) bool { return m.UnclaimedAt(id, ".") }

// UnclaimedAt is like [Manager.Unclaimed] for a directory in the volume.
func (m *Manager) UnclaimedAt(id, subpath string) bool {
	r := m.lookupText(id)
	v := r.Volume
	if !m.wasCreated(v) || r.Owned || v.Parameters["uid"] != "" || v.Parameters["gid"] != "" {
		return false
	}
	root, err := os.OpenRoot(v.HostPath)
	if err != nil {
		return false
	}
	defer root.Close()
	info, err := root.Stat(subpath)
	if err != nil {
		return false
	}
	var f treecopy.Entry
	f.SetStat(info)
	return f.UID == os.Geteuid() && isEmptyDir(root, subpath)
}

// ShareIfNew lets every user read an unclaimed volume that has no configured mode, as Docker does. Call
// it before files are put there for a task whose user is not known.
func (m *Manager) ShareIfNew(id string) error {
	v := m.lookupText(id).Volume
	if v.Parameters["mode"] != "" || !m.Unclaimed(id) {
		return nil
	}
	return os.Chmod(v.HostPath, 0o755)
}

// IsWorldWritable reports whether the volume was created with a mode that lets every user write to it.
func (m *Manager) IsWorldWritable(id string) bool {
	owner, err := parseOwner(m.lookupText(id).Volume.Parameters)
	return err == nil && owner.mode&0o002 != 0
}

// HideFromHost keeps the host's other users from reaching a volume that the cluster created on this node.
// Tasks still get it, because root mounts it for them.
func (m *Manager) HideFromHost(id string) error {
	if path := m.lookupText(id).Volume.HostPath; m.OwnsFiles(id) && filepath.Base(path) == dataDirName {
		return os.Chmod(filepath.Dir(path), 0o700)
	}
	return nil
}

// OwnsFiles reports whether the cluster created the volume on this node's own storage. It is false for
// shares and registered directories, whose files other programs may use.
func (m *Manager) OwnsFiles(id string) bool {
	v := m.lookupText(id).Volume
	return v.Share == nil && m.wasCreated(v)
}

// lookupText returns the zero value if id is not a volume's ID.
func (m *Manager) lookupText(id string) volumeMeta {
	parsed, _ := cluster.ParseID(id)
	r, _ := m.lookup(parsed)
	return r
}
