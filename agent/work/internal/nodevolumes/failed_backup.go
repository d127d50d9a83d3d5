// This file implements backups of volumes whose disk has become read-only.

package nodevolumes

import (
	"context"
	"io"

	"github.com/cluster/cluster/cluster"
)

// ownFailure returns the failure of the volume's own directory or disk, or the zero value.
func (m *Manager) ownFailure(v cluster.Volume) cluster.DiskFailure {
	for _, f := range m.host.Self().VolumeFailures {
		if f.ID == v.ID {
			return f.DiskFailure
		}
	}
	return cluster.DiskFailure{}
}

// CheckIntact fails if the volume's file system may be corrupt. Retention must not replace good
// backups with copies of such a volume.
func (m *Manager) CheckIntact(v cluster.Volume) error {
	if f := m.ownFailure(v); f.Kind == cluster.DiskReadOnly {
		return cluster.Errorf(cluster.CodeRejected, "back up volume %q: %s, so its data may be damaged: "+
			"save it to a file with `cluster volume backup -namespace %s %s`", v.Name, f, v.Namespace, v.Name)
	}
	return nil
}

// saveReadOnly neither copies the volume nor pauses its tasks, because both write to a disk. It fails
// if the disk recovers and a file changes.
func (m *Manager) saveReadOnly(ctx context.Context, v cluster.Volume, to io.Writer) error {
	release, err := m.store.Hold(v.ID, "it is being copied")
	if err != nil {
		return err
	}
	defer release()
	b, err := m.store.NewLiveBackup(to, v)
	if err != nil {
		return err
	}
	defer b.Close()
	b.RecordCluster(m.clusterID)
	if err := b.WriteRest(ctx); err != nil {
		return err
	}
	return b.Finish(ctx)
}
