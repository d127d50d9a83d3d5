// This file restores a volume from a backup stream.

package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/lists"
)

// stagingDirName is the directory that holds restored content until it is complete. It is next to
// the data directory, or inside a registered directory.
const stagingDirName = ".cluster-coming"

// Restore restores the volume from a backup stream. The volume must be empty unless replace is set. It
// stays unchanged until the whole stream is verified and on disk. The caller must hold the volume
// (see Hold).
func (m *Manager) Restore(ctx context.Context, id cluster.ID, from io.Reader, replace bool) (Sum, error) {
	r, err := m.lookup(id)
	if err != nil || m.rollbackDir == "" {
		return m.restoreStaged(ctx, id, from, replace)
	}
	if old, _ := fstree.ReadDir(r.Volume.HostPath); replace && len(old) > 0 && r.checkUsable() == nil {
		return m.restoreSpooled(ctx, r.Volume, from)
	}
	sum, err := m.restoreStaged(ctx, id, from, replace)
	if err != nil {
		return sum, err
	}
	return sum, m.settleRestore(ctx, r.Volume) // it supersedes an interrupted one
}

// restoreStaged extracts the backup beside the current data, and then replaces that.
func (m *Manager) restoreStaged(ctx context.Context, id cluster.ID, from io.Reader, replace bool) (Sum, error) {
	m.mu.Lock()
	r, ok := m.volumes[id]
	m.mu.Unlock()
	if !ok {
		return Sum{}, cluster.Errorf(cluster.CodeNotFound, "volume %s not found on this node", id)
	}
	v := r.Volume
	if r.Coming || r.Given {
		return Sum{}, cluster.Errorf(cluster.CodeRejected, "restore volume %q: it is being moved to another node: wait for the move to finish", r.Volume.Name)
	}
	incomplete := r.Half
	r.Half = false // this restore repairs an incomplete one
	if err := r.checkUsable(); err != nil {
		return Sum{}, err
	}
	staging, managed := m.stagingDir(v)
	parent, err := fstree.OpenRoot(filepath.Dir(staging))
	if err != nil {
		return Sum{}, fmt.Errorf("restore volume %q: %w", v.Name, err)
	}
	defer parent.Close()
	if err := fstree.RemoveAllIn(parent, stagingDirName); err != nil { // left by an interrupted restore
		return Sum{}, fmt.Errorf("restore volume %q: %w", v.Name, err)
	}
	old, err := fstree.ReadDir(v.HostPath)
	if err != nil {
		return Sum{}, fmt.Errorf("restore volume %q: %w", v.Name, err)
	}
	if len(old) > 0 && !replace && !incomplete {
		return Sum{}, cluster.Errorf(cluster.CodeRejected, "restore volume %q: it is not empty (it contains %q): use -replace, or restore into a new volume", v.Name, old[0].Name())
	}
	r.Filling = true
	if err = m.updateMetadata(id, func(r *volumeMeta) { r.Filling = true }); err == nil {
		err = treecopy.NewDestination(parent).MakeStaging(stagingDirName)
	}
	if err != nil {
		return Sum{}, fmt.Errorf("restore volume %q: %w", v.Name, err)
	}
	sum, err := m.writer.ExtractBackup(ctx, from, staging)
	if err != nil {
		return Sum{}, errors.Join(fmt.Errorf("restore volume %q: the volume is unchanged: %w", v.Name, err), m.removeStaging(v))
	}
	if managed {
		if err = swapDirs(staging, v.HostPath); err == nil && incomplete {
			err = m.setIncomplete(r, false)
		}
	} else {
		err = m.replaceContents(r, parent, old)
	}
	if err == nil && managed { // the parent of a registered directory is unchanged, and may be unreadable
		err = atomicfile.SyncDir(filepath.Dir(v.HostPath))
	}
	if err == nil {
		err = m.removeStaging(v)
	}
	if err != nil {
		return Sum{}, fmt.Errorf("restore volume %q: %w", v.Name, err)
	}
	return sum, nil
}

// AwaitsRestore reports whether the volume was created for a restore that has not finished, or was
// left incomplete by one. No task can open it in that state.
func (m *Manager) AwaitsRestore(id cluster.ID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.volumes[id].Half
}

// InterruptedRestores returns the volumes that await a restore while none is running, ordered by ID.
func (m *Manager) InterruptedRestores() (ids []cluster.ID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, meta := range m.volumes {
		if meta.Half && m.busy[id] == "" {
			ids = append(ids, id)
		}
	}
	lists.Sort(ids, cluster.ID.Compare)
	return ids
}

// stagingDir returns the volume's staging directory, and whether the cluster created the volume's
// directory.
func (m *Manager) stagingDir(v cluster.Volume) (dir string, managed bool) {
	volumeDir := filepath.Join(m.dir, v.ID.String())
	if v.HostPath == filepath.Join(volumeDir, dataDirName) {
		return filepath.Join(volumeDir, stagingDirName), true
	}
	return filepath.Join(v.HostPath, stagingDirName), false
}

// removeStaging removes the staging directory of a restore.
func (m *Manager) removeStaging(v cluster.Volume) error {
	staging, _ := m.stagingDir(v)
	parent, err := fstree.OpenRoot(filepath.Dir(staging))
	if err != nil {
		return err
	}
	defer parent.Close()
	if err := fstree.RemoveAllIn(parent, stagingDirName); err != nil {
		return err
	}
	return m.updateMetadata(v.ID, func(r *volumeMeta) { r.Filling = false })
}

// replaceContents replaces the contents of a registered directory with the staged files. The
// directory itself stays, because it may be a mount point. Meanwhile the volume is marked
// incomplete, so that no task can use it.
func (m *Manager) replaceContents(r volumeMeta, root *os.Root, old []fs.DirEntry) error {
	// A backup can contain the staging directory of an interrupted restore, which cannot be moved up.
	if err := fstree.RemoveAllIn(root, filepath.Join(stagingDirName, stagingDirName)); err != nil {
		return err
	}
	if err := m.setIncomplete(r, true); err != nil {
		return err
	}
	for _, entry := range old {
		if err := fstree.RemoveAllIn(root, entry.Name()); err != nil {
			return err
		}
	}
	staging := filepath.Join(r.Volume.HostPath, stagingDirName)
	entries, err := fstree.ReadDir(staging)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if err := fstree.Rename(root, filepath.Join(stagingDirName, entry.Name()), entry.Name()); err != nil {
			return err
		}
	}
	if err := treecopy.CopyDirMetadata(staging, r.Volume.HostPath); err != nil {
		return err
	}
	if err := fstree.AsOwnerIn(root, ".", func() error { return atomicfile.SyncDir(root.Name()) }); err != nil {
		return err
	}
	return m.setIncomplete(r, false)
}

// setIncomplete persists whether the volume's content is incomplete.
func (m *Manager) setIncomplete(r volumeMeta, incomplete bool) error {
	m.changeMu.Lock()
	defer m.changeMu.Unlock()
	r.Half = incomplete
	if err := m.save(r); err != nil {
		return err
	}
	m.put(r)
	return nil
}
