// This file rebuilds a volume's damaged metadata file from the cluster state.

package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

var (
	errNewerMetadata = errors.New("it was written by a newer version: use that version")
	errAwaitsRebuild = errors.New("waiting for the servers")
)

// Damaged returns the volumes that wait for [Manager.Rebuild].
func (m *Manager) Damaged() []cluster.ID {
	m.mu.Lock()
	defer m.mu.Unlock()
	return lists.Sorted(maps.Keys(m.damaged), cluster.ID.Compare)
}

// CheckRebuilt returns an error with CodeUnavailable while a volume waits for [Manager.Rebuild].
// Any name that the node does not know can be that volume's.
func (m *Manager) CheckRebuilt() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.damaged) == 0 {
		return nil
	}
	id := slices.MinFunc(slices.Collect(maps.Keys(m.damaged)), cluster.ID.Compare)
	return cluster.Errorf(cluster.CodeUnavailable, "rebuild the damaged %s of volume %s: %w", metadataFile, id.Short(), m.damaged[id])
}

// Rebuild replaces a volume's damaged metadata file, which it keeps under a dated name. known is the
// servers' record, or nil. If that does not place the volume on the node self, its directory stays
// untouched and unused, and the error has CodeNotFound. After other errors, call Rebuild again.
func (m *Manager) Rebuild(id cluster.ID, known *cluster.Volume, self cluster.ID) error {
	m.changeMu.Lock()
	defer m.changeMu.Unlock()
	dir := filepath.Join(m.dir, id.String())
	r, err := m.inferMetadata(dir, known, self)
	if err == nil {
		file := filepath.Join(dir, metadataFile)
		if err = os.Rename(file, file+".damaged-"+time.Now().UTC().Format("20060102-150405")); err == nil || errors.Is(err, fs.ErrNotExist) {
			err = r.write(dir)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.damaged, id)
	switch {
	case err == nil:
		m.volumes[id] = r
	case cluster.CodeOf(err) != cluster.CodeNotFound:
		m.damaged[id] = err
	}
	return err
}

// inferMetadata derives the metadata from the servers' record and the files. If the content may be
// incomplete, the result keeps tasks from starting.
func (m *Manager) inferMetadata(dir string, known *cluster.Volume, self cluster.ID) (volumeMeta, error) {
	incoming := known != nil && known.Move != nil && known.Move.To == self
	if known == nil || known.Holder() != self && !incoming {
		return volumeMeta{}, cluster.Errorf(cluster.CodeNotFound, "the cluster has no such volume on this node; its data stays in %s", dir)
	}
	v := *known
	v.State, v.Move, v.Backup = cluster.VolumeReady, nil, nil
	if _, err := os.Lstat(filepath.Join(dir, dataDirName)); err == nil || incoming {
		v.HostPath = filepath.Join(dir, dataDirName)
	}
	root, err := os.OpenRoot(v.HostPath)
	if err != nil {
		return volumeMeta{}, fmt.Errorf("%w: mount its disk, or restore the directory", err)
	}
	defer root.Close()
	r := volumeMeta{Volume: v, Mount: mountPoint(v.HostPath), Coming: incoming, Given: !incoming && known.NodeID != self}
	staging, managed := m.stagingDir(v)
	empty := isEmptyDir(root, ".")
	if empty && !managed && r.Mount != v.HostPath {
		return r, fmt.Errorf("%s is empty: mount its disk or, if the volume is empty, create any file in it", v.HostPath)
	}
	_, err = os.Lstat(staging)
	r.Filling = err == nil
	r.Half = !incoming && (r.Filling || empty && v.IsRestoreTarget())
	return r, nil
}
