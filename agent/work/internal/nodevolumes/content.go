// This file prepares a volume's files and their owner for tasks.

package nodevolumes

import (
	"context"
	"fmt"
	"io"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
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

// Patch is volume.Manager.Patch for any volume. It fails while the volume is in use.
func (m *Manager) Patch(ctx context.Context, v cluster.Volume, p filetree.Patch, from io.Reader) (warning string, err error) {
	err = m.using(ctx, v.ID, cluster.ClaimMaintenance, func(ctx context.Context, own *Manager) error {
		release, err := own.holdUnused(v, "files are being replaced in it")
		if err != nil {
			return err
		}
		defer release()
		warning, err = own.store.Patch(ctx, v.ID, p, from)
		return err
	})
	if err != nil {
		return "", fmt.Errorf("change files in volume %q: %w", v.Name, err)
	}
	m.log.Info("changed files in volume", "volume", v.Name)
	return warning, nil
}

// ListFiles is volume.Manager.ListFiles for any volume.
func (m *Manager) ListFiles(ctx context.Context, v cluster.Volume, names []filetree.Name, visit func(filetree.File) error) error {
	return m.using(ctx, v.ID, cluster.ClaimNone, func(ctx context.Context, own *Manager) error {
		return own.store.ListFiles(ctx, v.ID, names, visit)
	})
}

// MakeSubpath creates a directory in a volume. With likeRoot, it gets the mode and the group of the
// volume's root.
func (m *Manager) MakeSubpath(v cluster.HostVolume, name string, likeRoot bool) error {
	if err := m.ShareIfNew(v); err != nil { // no task can claim the volume once it has content
		return err
	}
	root, err := fstree.OpenRoot(v.Path)
	if err != nil {
		return err
	}
	defer root.Close()
	if likeRoot {
		return treecopy.MakeDirsLikeRoot(root, name)
	}
	return volume.MakeDirs(root, name)
}

// OwnsFiles is volume.Manager.OwnsFiles for any volume.
func (m *Manager) OwnsFiles(v cluster.HostVolume) bool {
	return m.store != nil && m.store.OwnsFiles(v.ID)
}

// IsWorldWritable is volume.Manager.IsWorldWritable for any volume.
func (m *Manager) IsWorldWritable(v cluster.HostVolume) bool {
	return m.store != nil && m.store.IsWorldWritable(v.ID)
}

// HideFromHost is volume.Manager.HideFromHost for a volume that IsWorldWritable.
func (m *Manager) HideFromHost(v cluster.HostVolume) error { return m.store.HideFromHost(v.ID) }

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
