// This file prepares a volume's files and their owner for tasks.

package nodevolumes

import (
	"context"
	"io"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/fstree"
)

// CopyIn extracts a tar archive over a volume's content. The warning is for the user, and can be "".
func (m *Manager) CopyIn(ctx context.Context, v cluster.Volume, archive io.Reader) (warning string, err error) {
	err = m.using(ctx, v.ID, cluster.ClaimMultiNode, func(ctx context.Context, own *Manager) (err error) {
		warning, err = own.store.CopyInWithWarning(ctx, v.ID, archive)
		return err
	})
	if err != nil {
		return "", err
	}
	m.log.Info("copied files to volume", "volume", v.Name)
	return warning, nil
}

// MakeSubpath creates a directory in a volume.
func (m *Manager) MakeSubpath(v cluster.HostVolume, name string) error {
	if err := m.ShareIfNew(v); err != nil { // no task can claim the volume once it has content
		return err
	}
	root, err := fstree.OpenRoot(v.Path)
	if err != nil {
		return err
	}
	defer root.Close()
	return volume.MakeDirs(root, name)
}

// ShareIfNew is volume.Manager.ShareIfNew for any volume.
func (m *Manager) ShareIfNew(v cluster.HostVolume) error {
	if m.store == nil {
		return nil
	}
	return m.store.ShareIfNew(v.ID)
}

// UnclaimedAt is volume.Manager.UnclaimedAt for any volume.
func (m *Manager) UnclaimedAt(v cluster.HostVolume, name string) bool {
	return m.store != nil && m.store.UnclaimedAt(v.ID, name)
}
