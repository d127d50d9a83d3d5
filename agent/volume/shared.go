// This file supports shared volumes, whose metadata is in the cluster state instead of a file.

package volume

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/treecopy"
)

// OpenShared returns a Manager for one shared volume, which SetShared describes. It calls save to store
// the flags of the volume's content. It keeps its temporary copies in the directory of m.
func (m *Manager) OpenShared(save func(incomplete, owned bool) error) *Manager {
	return &Manager{scratchDir: m.scratchDir, saveShared: save, volumes: map[cluster.ID]volumeMeta{}, busy: map[cluster.ID]string{}}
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

// MakeSharedDir creates a volume's directory in a share, with the owner and mode in its parameters. If
// the server decides the owner, as with root_squash, the default mode lets the tasks of any user write.
func MakeSharedDir(path string, parameters map[string]string) error {
	owner, err := parseOwner(parameters)
	if err != nil {
		return err
	}
	err = owner.mkdir(path)
	if _, statErr := os.Stat(path); errors.Is(err, fs.ErrPermission) && statErr == nil && max(owner.uid, owner.gid) >= 0 {
		return cluster.Errorf(cluster.CodeInvalid, "the server does not let the agent change owners: "+
			"omit the owner, or export the share with no_root_squash")
	}
	if err != nil || parameters["mode"] != "" || max(owner.uid, owner.gid) >= 0 {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	var created treecopy.Entry
	if created.SetStat(info); created.UID == os.Geteuid() {
		return nil
	}
	return os.Chmod(path, 0o777)
}

// wasCreated reports whether the cluster has created the volume's directory, and can change its owner.
func (m *Manager) wasCreated(v cluster.Volume) bool {
	if v.Share != nil {
		return v.Sharing.Directory != "" && v.Share.Type != cluster.ShareSMB
	}
	return v.HostPath == DataPath(m.dir, v.ID)
}
