package tunnel

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// A path may drop what is too large for it and tell nobody. So a node finds out what each takes (RFC 8899): it sends probes of several sizes through the
// tunnel, which the kernel at the other end sends back, and the largest that returns is the MTU of the route to that peer.

// Sizes of probes, in bytes.
const (
	stride = 64 // between probes, where the size is not known at all
	grain  = 16 // between those that follow: WireGuard pads packets to multiples of it
)

const (
	// round is the time between one handful of probes and the next.
	round = 500 * time.Millisecond
	// vainRounds is after how many that bring nothing larger a search ends.
	vainRounds = 4
	// mostSearches bounds how many paths are searched at once.
	mostSearches = 16

	// A path may change unseen, so it is searched anew when so many bytes were sent by it, as a connection does that stands still, but not before it has rested.
	inUse    = 4 << 10
	pathRest = 4 * time.Second
	// glance is how often it is asked whether one is due.
	glance = 5 * time.Second
)

// probe is a packet to a peer's own address, or the one that came back from there.
type probe struct {
	peer netip.Addr
	size int
}

// path is what is known of the way to one peer.
type path struct {
	mtu int // of packets in the tunnel

	way      way       // of the last search, as it began
	searched time.Time // when it ended
	sent     uint64    // bytes to the carrier until then
	search   *search   // nil: there is none now
}

// way is where packets to a peer go first.
type way struct {
	carrier  cluster.TunnelKey
	endpoint netip.AddrPort
}

// search is for the largest probe that returns.
type search struct {
	before int // the MTU until now
	passes int // the largest so far
	vain   int // rounds since it came
}

// paths are those to all peers.
type paths map[cluster.TunnelKey]*path

// follow has a path for each of the peers and for no other. A new one begins with the MTU that the route to its peer has, if it has one.
func (all paths) follow(peers []peer, routed map[netip.Prefix]int) {
	wanted := make(map[cluster.TunnelKey]bool, len(peers))
	for _, p := range peers {
		if wanted[p.key] = true; all[p.key] == nil {
			all[p.key] = &path{mtu: mtuOf(p.subnet, routed)}
		}
	}
	for key := range all {
		if !wanted[key] {
			delete(all, key)
		}
	}
}

// mtuOf is that of the way to a subnet, where routes have these.
func mtuOf(subnet cluster.AddressRange, routed map[netip.Prefix]int) int {
	for _, prefix := range subnet.Prefixes() {
		if mtu := routed[prefix]; mtu != 0 {
			return mtu
		}
	}
	return MTU
}

// advance is one round: it takes in the probes that have returned, and says which are to be sent, none if no path is searched, and whose MTU has changed.
func (all paths) advance(d device, peers []peer, returned []probe, now time.Time) (send []probe, changed []peer) {
	largest := map[netip.Addr]int{}
	for _, back := range returned {
		largest[back.peer] = max(largest[back.peer], back.size)
	}
	var due []peer
	searches := 0
	for _, p := range peers {
		to, address := all[p.key], addressOf(p.subnet)
		switch {
		case to.search == nil:
			if to.due(p.carrier, d.peers[p.carrier], now) {
				due = append(due, p)
			}
		case to.search.hear(largest[address]):
			searches++
			send = append(send, to.search.probes(address)...)
		case to.conclude(d.peers[p.carrier].sent, now):
			changed = append(changed, p)
		}
	}
	slices.SortStableFunc(due, func(a, b peer) int { return all[a.key].searched.Compare(all[b.key].searched) })
	for _, p := range due[:min(len(due), mostSearches-searches)] {
		to := all[p.key]
		to.way, to.search = way{p.carrier, d.peers[p.carrier].endpoint}, &search{before: to.mtu}
		send = append(send, to.search.probes(addressOf(p.subnet))...)
	}
	return send, changed
}

// due reports whether it is time for a search, by what the device knows of the peer that carries the packets. One that is silent gets none: the
// device would hold its probes in memory until there are keys.
func (p *path) due(carrier cluster.TunnelKey, c contact, now time.Time) bool {
	if silent(c.heard, now) || now.Sub(p.searched) < pathRest {
		return false
	}
	return p.way != way{carrier, c.endpoint} || c.sent >= p.sent+inUse || c.sent < p.sent // the last: it was made anew
}

// conclude ends the search, and reports whether the MTU has changed. Where nothing came back it stays: that says nothing of sizes.
func (p *path) conclude(sent uint64, now time.Time) (changed bool) {
	before := p.mtu
	p.mtu = cmp.Or(p.search.passes, before)
	p.searched, p.sent, p.search = now, sent, nil
	return p.mtu != before
}

// hear takes in the size of the largest probe that returned in a round, 0 if none did, and reports whether the search goes on.
func (s *search) hear(size int) bool {
	if s.vain++; size > s.passes {
		s.passes, s.vain = size, 0
	}
	return s.passes < MTU && s.passes != s.before && s.vain < vainRounds
}

// probes are those of the next round, the largest first. Until one has returned they ask whether all is as before, which is all that most searches need. Then
// they are all larger than what passes, and close together just above it: so one that is lost by chance is sent again.
func (s *search) probes(to netip.Addr) (all []probe) {
	for size := MTU; size >= LeastMTU && size > s.passes; size -= grain {
		opening := size == MTU || size == s.before+grain || size == s.before || size == LeastMTU
		if s.passes == 0 && opening || s.passes > 0 && (size%stride == 0 || size < s.passes+stride) {
			all = append(all, probe{to, size})
		}
	}
	return all
}
