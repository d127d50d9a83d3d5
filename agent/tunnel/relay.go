package tunnel

import (
	"bytes"
	"crypto/sha256"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// This file implements NAT traversal and relay selection. A node behind NAT (cluster.Record.Behind)
// accepts no inbound connections, but traffic flows both ways once it has contacted a peer. Two
// such nodes try hole punching: each sends to the address at which third nodes observe the other.
// Until both report that they reach each other, or permanently if the NATs prevent it, a third node
// that both reach relays their traffic, decrypting and re-encrypting it. The relay is computed from
// the gossip records, so all nodes choose the same one without coordination.

// Limits on how many reachable peers of each kind a node publishes.
const (
	maxReachableNATPeers = 200
	maxReachableRelays   = 8
)

// pickRelay returns the relay between a and b. It returns false if they reach each other, if either
// is not behind NAT, or if no node qualifies.
func pickRelay(a, b peer, all []peer) (relay peer, found bool) {
	if !a.isBehindNAT() || !b.isBehindNAT() || a.reaches(b.node) && b.reaches(a.node) {
		return peer{}, false
	}
	var best [sha256.Size]byte
	for _, p := range all {
		if p.isBehindNAT() || !a.reaches(p.node) || !b.reaches(p.node) || found && relay.alive && !p.alive {
			continue // a node whose agent is down can still relay, so it is the last resort
		}
		if weight := relayScore(a.node, b.node, p.node); !found || p.alive && !relay.alive || bytes.Compare(weight[:], best[:]) > 0 {
			relay, best, found = p, weight, true
		}
	}
	return relay, found
}

// relayScore is the rendezvous hash of a relay for a pair of nodes. It spreads the load evenly, and
// few pairs move when a relay is added or removed.
func relayScore(a, b, relay cluster.ID) [sha256.Size]byte {
	if a.Compare(b) > 0 {
		a, b = b, a
	}
	return sha256.Sum256(slices.Concat(a[:], b[:], relay[:]))
}

func (p peer) isBehindNAT() bool { return p.natAddr.IsValid() }

// reaches reports whether the node claims a direct path to the other node.
func (p peer) reaches(id cluster.ID) bool { return slices.Contains(p.reachable, id.Short()) }

// assignNextHops sets each peer's endpoint, keepalive, next hop and allowed IPs, as seen from self.
func assignNextHops(self peer, peers []peer, now time.Time) {
	for i, p := range peers {
		peers[i].allowed, peers[i].endpoint, peers[i].keepalive = []netip.Prefix{}, pickEndpoint(self, p, now), keepaliveInterval
		if self.isBehindNAT() && p.isBehindNAT() {
			peers[i].keepalive = natKeepaliveInterval
		}
	}
	for i, p := range peers {
		nextHop := i
		if relay, found := pickRelay(self, p, peers); found {
			nextHop = slices.IndexFunc(peers, func(p peer) bool { return p.node == relay.node })
			peers[i].via = relay.name
		}
		peers[i].nextHop = peers[nextHop].key
		peers[nextHop].allowed = append(peers[nextHop].allowed, p.subnet.Prefixes()...)
	}
}

// endpointRotateInterval is how long each candidate endpoint of a peer is tried.
const endpointRotateInterval = 7 * time.Second

// pickEndpoint returns the endpoint at which self currently tries the peer, or zero if the peer
// must initiate.
func pickEndpoint(self, p peer, now time.Time) netip.AddrPort {
	switch {
	case !p.isBehindNAT():
		return p.endpoint
	case !self.isBehindNAT():
		return netip.AddrPort{}
	case self.natAddr == p.natAddr && (!p.observedAddr.IsValid() || now.Unix()/int64(endpointRotateInterval.Seconds())%2 == 0): // probably on the same LAN
		return p.endpoint
	}
	return p.observedAddr
}

// A direct path counts as broken after this long without a received packet.
const (
	receiveTimeout    = 65 * time.Second
	natReceiveTimeout = 25 * time.Second
)

// lastSeen tracks when a packet was last received from each peer. NAT mappings expire, and
// WireGuard itself takes minutes to notice.
type lastSeen map[cluster.TunnelKey]receiveMark

type receiveMark struct {
	received uint64
	at       time.Time
}

// update records the device's current receive counters.
func (s lastSeen) update(d deviceState, now time.Time) {
	for key, c := range d.peers {
		before, known := s[key]
		switch {
		case !known && !isSilent(c.lastHandshake, now), known && c.received > before.received:
			s[key] = receiveMark{c.received, now}
		case !known || c.received < before.received: // the peer was recreated
			s[key] = receiveMark{c.received, before.at}
		}
	}
	for key := range s {
		if _, exists := d.peers[key]; !exists {
			delete(s, key)
		}
	}
}

// isReachable reports whether this node, which is behind NAT, has a working direct path to the
// peer.
func (s lastSeen) isReachable(d deviceState, p peer, now time.Time) bool {
	limit := receiveTimeout
	if p.isBehindNAT() {
		limit = natReceiveTimeout
	}
	return !d.peers[p.key].lastHandshake.IsZero() && now.Sub(s[p.key].at) < limit
}

// reachablePeers returns the short IDs of the reachable peers that a node behind NAT publishes.
func reachablePeers(peers []peer, hears func(peer) bool) (all []string) {
	hidden, relays := 0, 0
	sorted := lists.Sorted(slices.Values(peers), func(a, b peer) int { return a.node.Compare(b.node) })
	for _, p := range sorted {
		count, limit := &hidden, maxReachableNATPeers
		if !p.isBehindNAT() {
			count, limit = &relays, maxReachableRelays
		}
		if *count < limit && (p.isBehindNAT() || p.alive) && hears(p) {
			*count++
			all = append(all, p.node.Short())
		}
	}
	return all
}
