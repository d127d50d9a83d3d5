// This file selects the WireGuard peers and computes the changes to a device.

package tunnel

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// handshakeTimeout is the time without a handshake after which a peer counts as silent. Active
// peers rekey every two minutes.
const handshakeTimeout = 150 * time.Second

// isSilent reports whether a peer's last handshake is too old. Devices report wall clock time, so a
// time far in the future predates a clock change and may be long ago.
func isSilent(heard, now time.Time) bool { return now.Sub(heard).Abs() > handshakeTimeout }

// keepaliveInterval is how often peers send keepalives to preserve NAT mappings.
const keepaliveInterval = 25 * time.Second

// natKeepaliveInterval applies between two nodes behind NAT, whose keepalives determine whether
// they need a relay.
const natKeepaliveInterval = 10 * time.Second

// peer is another node, as described by its gossip record.
type peer struct {
	node         cluster.ID
	name         string
	key          cluster.TunnelKey
	subnet       cluster.AddressRange
	endpoint     netip.AddrPort // zero if it advertises no address
	alive        bool
	replicates   bool
	natAddr      netip.Addr // valid if the node is behind NAT
	observedAddr netip.AddrPort
	reachable    []string

	// These fields are relative to the local node; see assignNextHops.
	allowed   []netip.Prefix // WireGuard allowed IPs
	keepalive time.Duration
	nextHop   cluster.TunnelKey // key of the peer to which traffic for this node is sent
	via       string            // name of the relay; "" if direct
}

// peerOf converts a member that has a tunnel.
func peerOf(m cluster.Member) peer {
	return peer{node: m.Node, name: m.Name, key: m.Tunnel.Key, subnet: m.Tunnel.Subnet.AddressRange, endpoint: endpointOf(m.Record),
		alive: m.State == cluster.MemberAlive, replicates: m.Tunnel.Replicates, natAddr: m.Behind, observedAddr: m.Tunnel.Seen, reachable: m.Tunnel.Heard}
}

// peersOf returns the other nodes with allocation networks, sorted by name. If two have the same
// subnet, the older assignment wins until the leader reassigns the other. Nodes with invalid
// records are skipped. Nodes that are dead in gossip remain peers, because their allocations may
// still run.
func peersOf(self cluster.ID, own cluster.Subnet, members []cluster.Member) []peer {
	members = slices.DeleteFunc(slices.Clone(members), func(m cluster.Member) bool {
		return m.Node == self || m.Tunnel == nil || m.Left || m.State == cluster.MemberLeft || m.Tunnel.Port == 0 || m.Tunnel.Key.IsZero() ||
			m.Tunnel.Subnet.Range != own.Range || !m.Tunnel.Subnet.Valid() || m.Tunnel.Subnet.Overlaps(own.AddressRange)
	})
	lists.Sort(members, func(a, b cluster.Member) int {
		return cmp.Or(cmp.Compare(a.Tunnel.Subnet.Given, b.Tunnel.Subnet.Given), a.Node.Compare(b.Node))
	})
	var all []peer
	for _, m := range members {
		if !slices.ContainsFunc(all, func(p peer) bool { return p.key == m.Tunnel.Key || p.subnet.Overlaps(m.Tunnel.Subnet.AddressRange) }) {
			all = append(all, peerOf(m))
		}
	}
	lists.Sort(all, func(a, b peer) int { return cmp.Or(cmp.Compare(a.name, b.name), a.node.Compare(b.node)) })
	return all
}

// unknownPeers returns the device's active peers whose key no member has, once for each of their prefixes
// that no other node has now. Only their keys and subnets are set.
func unknownPeers(have deviceState, self cluster.ID, own cluster.Subnet, members []cluster.Member, now time.Time) (all []peer) {
	taken := own.Prefixes()
	for _, p := range peersOf(self, own, members) {
		taken = append(taken, p.subnet.Prefixes()...)
	}
	for key, status := range have.peers {
		if isSilent(status.lastHandshake, now) || slices.ContainsFunc(members, func(m cluster.Member) bool { return m.Tunnel != nil && m.Tunnel.Key == key }) {
			continue
		}
		for _, prefix := range status.allowed {
			switch {
			case slices.ContainsFunc(taken, prefix.Overlaps), !slices.ContainsFunc(own.Range.Prefixes(), prefix.Overlaps):
			case prefix.Addr().Is4():
				all = append(all, peer{key: key, subnet: cluster.AddressRange{IPv4: prefix}})
			default:
				all = append(all, peer{key: key, subnet: cluster.AddressRange{IPv6: prefix}})
			}
		}
	}
	lists.Sort(all, func(a, b peer) int { return addressOf(a.subnet).Compare(addressOf(b.subnet)) })
	return all
}

// endpointOf returns the node's advertised tunnel endpoint.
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

// deviceState is the current state of the local WireGuard device.
type deviceState struct {
	key   cluster.TunnelKey // private key
	port  uint16
	peers map[cluster.TunnelKey]peerStatus
}

// peerStatus is a device's state for one peer.
type peerStatus struct {
	endpoint       netip.AddrPort
	allowed        []netip.Prefix
	keepalive      time.Duration
	lastHandshake  time.Time
	sent, received uint64
}

// deviceChange is an update to a device. Zero fields are left unchanged.
type deviceChange struct {
	key   cluster.TunnelKey
	port  uint16
	peers []peerChange
}

// peerChange adds, updates or removes a peer.
type peerChange struct {
	key       cluster.TunnelKey
	remove    bool
	endpoint  netip.AddrPort // zero means unchanged
	allowed   []netip.Prefix // nil means unchanged
	keepalive time.Duration  // 0 means unchanged
}

func (c deviceChange) isEmpty() bool { return c.key.IsZero() && c.port == 0 && len(c.peers) == 0 }

// diffDevice returns the change that gives the device this key, port and peers. An active peer
// keeps the endpoint that the device learned, which matters behind NAT. A silent peer is reset to
// its advertised endpoint.
func diffDevice(have deviceState, key cluster.TunnelKey, port uint16, want []peer, now time.Time) (c deviceChange) {
	if have.key.IsZero() || clamped(have.key) != clamped(key) {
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
	lists.Sort(gone, func(a, b peerChange) int { return slices.Compare(a.key[:], b.key[:]) })
	c.peers = append(gone, c.peers...) // remove first: another peer may have their addresses now
	return c
}

// clamped returns a private key as devices store and report it (RFC 7748, section 5). An unchanged key
// must not be set again: during a handshake, that can deadlock userspace WireGuard.
func clamped(key cluster.TunnelKey) cluster.TunnelKey {
	key[0] &= 248
	key[31] = key[31]&127 | 64
	return key
}

func sortedPrefixes(all []netip.Prefix) []netip.Prefix {
	return lists.Sorted(slices.Values(all), func(a, b netip.Prefix) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
	})
}
