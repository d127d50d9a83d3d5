package tunnel

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// handshakeTimeout is after which time a peer counts as silent: two that speak agree on new keys every two minutes.
const handshakeTimeout = 150 * time.Second

// isSilent reports whether a peer is that was heard then. Devices say that by the clock of the wall: a time far ahead is from before it was set back, and
// may be long ago.
func isSilent(heard, now time.Time) bool { return now.Sub(heard).Abs() > handshakeTimeout }

// keepaliveInterval is how often peers say something, so that routers on the way go on letting them through.
const keepaliveInterval = 25 * time.Second

// natKeepaliveInterval is that of two nodes to which nobody connects: what they hear of each other decides on their way.
const natKeepaliveInterval = 10 * time.Second

// peer is another node as it says that it is reached.
type peer struct {
	node         cluster.ID
	name         string
	key          cluster.TunnelKey
	subnet       cluster.AddressRange
	endpoint     netip.AddrPort // zero if it does not say an address
	alive        bool
	natAddr      netip.Addr // valid: nobody connects to it
	observedAddr netip.AddrPort
	reachable    []string

	// These are seen from this node; see spread.
	allowed   []netip.Prefix // to which it carries packets, and from which
	keepalive time.Duration
	nextHop   cluster.TunnelKey // of the node to which the device sends what is for this one
	via       string            // the name of the node that carries what is for this one; "": itself
}

// peerOf is a member that has a tunnel.
func peerOf(m cluster.Member) peer {
	return peer{node: m.Node, name: m.Name, key: m.Tunnel.Key, subnet: m.Tunnel.Subnet.AddressRange, endpoint: endpointOf(m.Record),
		alive: m.State == cluster.MemberAlive, natAddr: m.Behind, observedAddr: m.Tunnel.Seen, reachable: m.Tunnel.Heard}
}

// peersOf are the other nodes whose allocations have networks, by name. Of two with one subnet it is the older one, until the leader has given the other
// another: a node that says what cannot be true is none. Those that do not answer gossip are peers all the same, as their allocations may live.
func peersOf(self cluster.ID, own cluster.Subnet, members []cluster.Member) []peer {
	members = slices.DeleteFunc(slices.Clone(members), func(m cluster.Member) bool {
		return m.Node == self || m.Tunnel == nil || m.Left || m.State == cluster.MemberLeft || m.Tunnel.Port == 0 || m.Tunnel.Key.IsZero() ||
			m.Tunnel.Subnet.Range != own.Range || !m.Tunnel.Subnet.Valid() || m.Tunnel.Subnet.Overlaps(own.AddressRange)
	})
	slices.SortFunc(members, func(a, b cluster.Member) int {
		return cmp.Or(cmp.Compare(a.Tunnel.Subnet.Given, b.Tunnel.Subnet.Given), a.Node.Compare(b.Node))
	})
	var all []peer
	for _, m := range members {
		if !slices.ContainsFunc(all, func(p peer) bool { return p.key == m.Tunnel.Key || p.subnet.Overlaps(m.Tunnel.Subnet.AddressRange) }) {
			all = append(all, peerOf(m))
		}
	}
	slices.SortFunc(all, func(a, b peer) int { return cmp.Or(cmp.Compare(a.name, b.name), a.node.Compare(b.node)) })
	return all
}

// endpointOf is where others reach the node.
func endpointOf(r cluster.Record) netip.AddrPort {
	address := r.Address
	if rpc, err := netip.ParseAddrPort(r.RPC); err == nil {
		address = rpc.Addr()
	}
	if !address.IsValid() || address.IsUnspecified() {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(address.Unmap(), r.Tunnel.Port)
}

// deviceState is WireGuard on this machine as it is.
type deviceState struct {
	key   cluster.TunnelKey // the private one
	port  uint16
	peers map[cluster.TunnelKey]peerStatus
}

// peerStatus is what a device knows of a peer.
type peerStatus struct {
	endpoint       netip.AddrPort
	allowed        []netip.Prefix
	keepalive      time.Duration
	lastHandshake  time.Time
	sent, received uint64
}

// deviceChange is what is to become otherwise on a device. What is zero stays as it is.
type deviceChange struct {
	key   cluster.TunnelKey
	port  uint16
	peers []peerChange
}

// peerChange makes, changes or removes a peer.
type peerChange struct {
	key       cluster.TunnelKey
	remove    bool
	endpoint  netip.AddrPort // zero: it stays
	allowed   []netip.Prefix // nil: they stay
	keepalive time.Duration  // 0: it stays
}

func (c deviceChange) isEmpty() bool { return c.key.IsZero() && c.port == 0 && len(c.peers) == 0 }

// diffDevice is what makes the device one with these peers. Where a peer that speaks is, the device knows better than its record, as for one behind a router;
// a silent one is looked for where it says that it is.
func diffDevice(have deviceState, key cluster.TunnelKey, port uint16, want []peer, now time.Time) (c deviceChange) {
	if have.key != key {
		c.key = key
	}
	if have.port != port {
		c.port = port
	}
	wanted := map[cluster.TunnelKey]bool{}
	for _, p := range want {
		wanted[p.key] = true
		known, exists := have.peers[p.key]
		next := peerChange{key: p.key}
		if !exists || !slices.Equal(sortedPrefixes(known.allowed), sortedPrefixes(p.allowed)) {
			next.allowed = p.allowed
		}
		if p.endpoint.IsValid() && p.endpoint != known.endpoint && isSilent(known.lastHandshake, now) {
			next.endpoint = p.endpoint
		}
		if known.keepalive != p.keepalive {
			next.keepalive = p.keepalive
		}
		if next.allowed != nil || next.endpoint.IsValid() || next.keepalive != 0 {
			c.peers = append(c.peers, next)
		}
	}
	var gone []peerChange
	for key := range have.peers {
		if !wanted[key] {
			gone = append(gone, peerChange{key: key, remove: true})
		}
	}
	slices.SortFunc(gone, func(a, b peerChange) int { return slices.Compare(a.key[:], b.key[:]) })
	c.peers = append(gone, c.peers...) // first: another may have their addresses now
	return c
}

func sortedPrefixes(all []netip.Prefix) []netip.Prefix {
	return slices.SortedFunc(slices.Values(all), func(a, b netip.Prefix) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
	})
}
