// This file lets the agent restore a volume from a stream that it opens itself.

package work

import (
	"context"
	"io"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

// Volume returns one of this node's dynamic volumes. The error has CodeNotFound if there is none.
func (n *Node) Volume(id cluster.ID) (cluster.Volume, error) {
	if n.volumes.store == nil {
		return cluster.Volume{}, cluster.Errorf(cluster.CodeRejected, "this node does not support dynamic volumes")
	}
	return n.volumes.store.Volume(id)
}

// RestoreVolume restores a volume from the backup that open returns. It fails without calling open
// while the volume is in use, and keeps tasks from starting with it until it returns. Without
// replace, the volume must be empty.
func (n *Node) RestoreVolume(ctx context.Context, v cluster.Volume, replace bool, open func() (io.Reader, error)) (volume.Sum, error) {
	return n.volumes.restore(ctx, v, replace, open)
}

func (m *volumeManager) restore(ctx context.Context, v cluster.Volume, replace bool, open func() (io.Reader, error)) (volume.Sum, error) {
	release, err := m.holdForRestore(ctx, v)
	if err != nil {
		return volume.Sum{}, err
	}
	defer release()
	from, err := open()
	if err != nil {
		return volume.Sum{}, err
	}
	sum, err := m.store.Restore(ctx, v.ID, from, replace)
	if err != nil {
		return sum, err
	}
	m.log.Info("volume restored", "volume", v.Name)
	if sum.Warning != "" {
		m.log.Warn("the restored volume lacks some files", "volume", v.Name, "err", sum.Warning)
	}
	return sum, nil
}
