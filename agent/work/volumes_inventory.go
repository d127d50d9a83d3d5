// This file reports the node's dynamic volumes to the servers.

package work

import (
	"maps"

	"github.com/cluster/cluster/cluster"
)

// publishVolumes reports the volumes on this node's disk in its attributes, if they have changed.
// The servers find old copies by comparing them with their state.
func (m *volumeManager) publishVolumes() {
	if m.store == nil {
		return
	}
	m.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) {
		next := self.WithVolumeCopies(m.store.All())
		return next, !maps.Equal(self.Attributes, next.Attributes)
	})
}
