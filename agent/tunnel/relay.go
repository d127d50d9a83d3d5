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
	mostHiddenHeard = 200
	mostRelaysHeard = 8
)

// relayOf is the node that relays between the two; false: none does, as they hear each other, all reach one of them, or there is no such node.
func relayOf(a, b peer, all []peer) (relay peer, found bool) {
	if !a.hidden() || !b.hidden() || a.hears(b.node) && b.hears(a.node) {
		return peer{}, false
	}
	var best [sha256.Size]byte
	for _, p := range all {
		if p.hidden() || !a.hears(p.node) || !b.hears(p.node) || found && relay.alive && !p.alive {
			continue // one whose agent is away may relay still: it is better than none
		}
		if weight := weigh(a.node, b.node, p.node); !found || p.alive && !relay.alive || bytes.Compare(weight[:], best[:]) > 0 {
			relay, best, found = p, weight, true
		}
	}
	return relay, found
}

// weigh is how well a node suits as the relay between two, by chance: so that all have the same work, and one that comes or goes changes little.
func weigh(a, b, relay cluster.ID) [sha256.Size]byte {
	if a.Compare(b) > 0 {
		a, b = b, a
	}
	return sha256.Sum256(slices.Concat(a[:], b[:], relay[:]))
}

// hidden reports whether nobody connects to the node.
func (p peer) hidden() bool { return p.behind.IsValid() }

// hears reports whether the node says that it hears the other itself.
func (p peer) hears(id cluster.ID) bool { return slices.Contains(p.heard, id.Short()) }

// spread decides which peer carries packets to whom, and where each is looked for, seen from the node self.
func spread(self peer, peers []peer, now time.Time) {
	for i, p := range peers {
		peers[i].allowed, peers[i].endpoint, peers[i].keepalive = []netip.Prefix{}, place(self, p, now), keepalive
		if self.hidden() && p.hidden() {
			peers[i].keepalive = keepaliveHidden
		}
	}
	for i, p := range peers {
		carrier := i
		if relay, found := relayOf(self, p, peers); found {
			carrier = slices.IndexFunc(peers, func(p peer) bool { return p.node == relay.node })
			peers[i].via = relay.name
		}
		peers[i].carrier = peers[carrier].key
		peers[carrier].allowed = append(peers[carrier].allowed, p.subnet.Prefixes()...)
	}
}

// placeTurn is how long a peer is looked for in one of several places.
const placeTurn = 7 * time.Second

// place is where to look for the peer from self now; zero: it comes by itself.
func place(self, p peer, now time.Time) netip.AddrPort {
	switch {
	case !p.hidden():
		return p.endpoint
	case !self.hidden():
		return netip.AddrPort{}
	case self.behind == p.behind && (!p.seen.IsValid() || now.Unix()/int64(placeTurn.Seconds())%2 == 0): // in one network, most likely
		return p.endpoint
	}
	return p.seen
}

// The way to a peer counts as broken after so long without a word.
const (
	deaf       = 65 * time.Second
	deafHidden = 25 * time.Second
)

// ears are when each peer was heard last: routers forget ways, and WireGuard itself takes minutes to find out.
type ears map[cluster.TunnelKey]heard

type heard struct {
	received uint64
	at       time.Time
}

// listen takes in what a device has received until now.
func (e ears) listen(d device, now time.Time) {
	for key, c := range d.peers {
		before, known := e[key]
		switch {
		case !known && !silent(c.heard, now), known && c.received > before.received:
			e[key] = heard{c.received, now}
		case !known || c.received < before.received: // it was made anew
			e[key] = heard{c.received, before.at}
		}
	}
	for key := range e {
		if _, there := d.peers[key]; !there {
			delete(e, key)
		}
	}
}

// hears reports whether a hidden node hears the peer.
func (e ears) hears(d device, p peer, now time.Time) bool {
	limit := deaf
	if p.hidden() {
		limit = deafHidden
	}
	return !d.peers[p.key].heard.IsZero() && now.Sub(e[p.key].at) < limit
}

// heardOf are the peers that a hidden node is to say that it hears, of those that it does.
func heardOf(peers []peer, hears func(peer) bool) (all []string) {
	hidden, relays := 0, 0
	sorted := slices.SortedFunc(slices.Values(peers), func(a, b peer) int { return a.node.Compare(b.node) })
	for _, p := range sorted {
		count, most := &hidden, mostHiddenHeard
		if !p.hidden() {
			count, most = &relays, mostRelaysHeard
		}
		if *count < most && (p.hidden() || p.alive) && hears(p) {
			*count++
			all = append(all, p.node.Short())
		}
	}
	return all
}
