package cluster

import (
	"net/netip"
	"slices"
)

// LostPrefixes returns the addresses and allocation subnets of failed nodes: those that the leader has
// marked down and that are dead in gossip. Their allocations are rescheduled elsewhere.
func LostPrefixes(members []Member) (all []netip.Prefix) {
	ordered := make([]*Member, len(members))
	for i := range members {
		ordered[i] = &members[i]
	}
	slices.SortStableFunc(ordered, func(a, b *Member) int { return a.Node.Compare(b.Node) })
	down := downNodes(ordered)
	if len(down) == 0 {
		return nil
	}
	for _, m := range ordered {
		if m.Left || m.State == MemberLeft || m.visibility(down) != nodeGone {
			continue
		}
		if m.Address.IsValid() {
			all = append(all, netip.PrefixFrom(m.Address, m.Address.BitLen()))
		}
		if m.Tunnel != nil {
			all = append(all, m.Tunnel.Subnet.Prefixes()...)
		}
	}
	return all
}
