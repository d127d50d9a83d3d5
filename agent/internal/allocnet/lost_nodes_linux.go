// This file resets connections to lost nodes.

package allocnet

import (
	"net/netip"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// resetLostConns resets connections from this node's allocations to lost nodes, once per lost node.
// It returns the lost prefixes, to be passed as previous in the next call.
func (m *Manager) resetLostConns(previous []netip.Prefix) []netip.Prefix {
	lost := cluster.LostPrefixes(m.directory.Members())
	fresh := slices.DeleteFunc(slices.Clone(lost), func(p netip.Prefix) bool { return slices.Contains(previous, p) })
	if len(fresh) == 0 || !m.Any() {
		return lost
	}
	if err := m.FlushConntrack(fresh); err != nil {
		m.log.Warn("cannot reset connections to allocations on a lost node; callers will wait until they time out", "err", err)
	}
	return lost
}
