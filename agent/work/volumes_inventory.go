package work

import (
	"maps"

	"github.com/cluster/cluster/cluster"
)

// publishVolumes reports the volumes on this node's disk in its attributes, if they have changed.
// The servers find old copies by comparing them with their state.
func (n *Node) publishVolumes() {
	if n.volumes == nil {
		return
	}
	n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) {
		next := self.WithVolumeCopies(n.volumes.All())
		return next, !maps.Equal(self.Attributes, next.Attributes)
	})
}
