package tunnel

import (
	"bytes"
	"crypto/sha256"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Nobody connects to a node behind a router (cluster.Record.Behind), but it does to others, and then they speak both ways. Two such nodes try to reach each
// other where third ones see their packets come from: as both send, each router takes what comes for answers. Until both say that they hear each other, and
// for ever where routers do not allow it, a third node that both hear relays what they send: it decrypts and encrypts anew. Which one that is follows from what
// all nodes say of themselves, so that all choose the same without asking.

// mostHeard bounds how many nodes of each kind a node says that it hears.
const (
	maxReachableNATPeers = 200
	maxReachableRelays   = 8
)

// pickRelay is the node that relays between the two; false: none does, as they hear each other, all reach one of them, or there is no such node.
func pickRelay(a, b peer, all []peer) (relay peer, found bool) {
	if !a.isBehindNAT() || !b.isBehindNAT() || a.reaches(b.node) && b.reaches(a.node) {
		return peer{}, false
	}
	var best [sha256.Size]byte
	for _, p := range all {
		if p.isBehindNAT() || !a.reaches(p.node) || !b.reaches(p.node) || found && relay.alive && !p.alive {
			continue // one whose agent is away may relay still: it is better than none
		}
		if weight := relayScore(a.node, b.node, p.node); !found || p.alive && !relay.alive || bytes.Compare(weight[:], best[:]) > 0 {
			relay, best, found = p, weight, true
		}
	}
	return relay, found
}

// relayScore is how well a node suits as the relay between two, by chance: so that all have the same work, and one that comes or goes changes little.
func relayScore(a, b, relay cluster.ID) [sha256.Size]byte {
	if a.Compare(b) > 0 {
		a, b = b, a
	}
	return sha256.Sum256(slices.Concat(a[:], b[:], relay[:]))
}

// isBehindNAT reports whether nobody connects to the node.
func (p peer) isBehindNAT() bool { return p.natAddr.IsValid() }

// reaches reports whether the node says that it hears the other itself.
func (p peer) reaches(id cluster.ID) bool { return slices.Contains(p.reachable, id.Short()) }

// assignNextHops decides which peer carries packets to whom, and where each is looked for, seen from the node self.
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

// endpointRotateInterval is how long a peer is looked for in one of several places.
const endpointRotateInterval = 7 * time.Second

// pickEndpoint is where to look for the peer from self now; zero: it comes by itself.
func pickEndpoint(self, p peer, now time.Time) netip.AddrPort {
	switch {
	case !p.isBehindNAT():
		return p.endpoint
	case !self.isBehindNAT():
		return netip.AddrPort{}
	case self.natAddr == p.natAddr && (!p.observedAddr.IsValid() || now.Unix()/int64(endpointRotateInterval.Seconds())%2 == 0): // in one network, most likely
		return p.endpoint
	}
	return p.observedAddr
}

// The way to a peer counts as broken after so long without a word.
const (
	receiveTimeout    = 65 * time.Second
	natReceiveTimeout = 25 * time.Second
)

// lastSeen are when each peer was heard last: routers forget ways, and WireGuard itself takes minutes to find out.
type lastSeen map[cluster.TunnelKey]receiveMark

type receiveMark struct {
	received uint64
	at       time.Time
}

// update takes in what a device has received until now.
func (s lastSeen) update(d deviceState, now time.Time) {
	for key, c := range d.peers {
		before, known := s[key]
		switch {
		case !known && !isSilent(c.lastHandshake, now), known && c.received > before.received:
			s[key] = receiveMark{c.received, now}
		case !known || c.received < before.received: // it was made anew
			s[key] = receiveMark{c.received, before.at}
		}
	}
	for key := range s {
		if _, exists := d.peers[key]; !exists {
			delete(s, key)
		}
	}
}

// isReachable reports whether a hidden node hears the peer.
func (s lastSeen) isReachable(d deviceState, p peer, now time.Time) bool {
	limit := receiveTimeout
	if p.isBehindNAT() {
		limit = natReceiveTimeout
	}
	return !d.peers[p.key].lastHandshake.IsZero() && now.Sub(s[p.key].at) < limit
}

// reachablePeers are the peers that a hidden node is to say that it hears, of those that it does.
func reachablePeers(peers []peer, hears func(peer) bool) (all []string) {
	hidden, relays := 0, 0
	sorted := slices.SortedFunc(slices.Values(peers), func(a, b peer) int { return a.node.Compare(b.node) })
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
