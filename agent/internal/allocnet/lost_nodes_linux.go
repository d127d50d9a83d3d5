package allocnet

import (
	"net/netip"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// lose has the connections of this node's allocations to lost machines end, once for each machine that is lost. told are those of the last time.
func (n *Manager) lose(told []netip.Prefix) []netip.Prefix {
	lost := cluster.Lost(n.directory.Members())
	fresh := slices.DeleteFunc(slices.Clone(lost), func(p netip.Prefix) bool { return slices.Contains(told, p) })
	if len(fresh) == 0 || !n.Any() {
		return lost
	}
	if err := n.Lose(fresh); err != nil {
		n.log.Warn("cannot reset connections to allocations on a lost node; callers will wait until they time out", "err", err)
	}
	return lost
}
