package allocnet

import (
	"net/netip"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// resetLostConns has the connections of this node's allocations to lost machines end, once for each machine that is lost. told are those of the last time.
func (m *Manager) resetLostConns(previous []netip.Prefix) []netip.Prefix {
	lost := cluster.Lost(m.directory.Members())
	fresh := slices.DeleteFunc(slices.Clone(lost), func(p netip.Prefix) bool { return slices.Contains(previous, p) })
	if len(fresh) == 0 || !m.Any() {
		return lost
	}
	if err := m.Lose(fresh); err != nil {
		m.log.Warn("cannot reset connections to allocations on a lost node; callers will wait until they time out", "err", err)
	}
	return lost
}
