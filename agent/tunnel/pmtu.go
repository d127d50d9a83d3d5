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
	coarseStep = 64 // between probes, where the size is not known at all
	fineStep   = 16 // between those that follow: WireGuard pads packets to multiples of it
)

const (
	// probeInterval is the time between one handful of probes and the next.
	probeInterval = 500 * time.Millisecond
	// maxFailedRounds is after how many that bring nothing larger a search ends.
	maxFailedRounds = 4
	// maxSearches bounds how many paths are searched at once.
	maxSearches = 16

	// A path may change unseen, so it is searched anew when so many bytes were sent by it, as a connection does that stands still, but not before it has rested.
	reprobeBytes       = 4 << 10
	minReprobeInterval = 4 * time.Second
	// pmtuCheckInterval is how often it is asked whether one is due.
	pmtuCheckInterval = 5 * time.Second
)

// probe is a packet to a peer's own address, or the one that came back from there.
type probe struct {
	peer netip.Addr
	size int
}

// pathState is what is known of the way to one peer.
type pathState struct {
	mtu int // of packets in the tunnel

	hop        firstHop    // of the last search, as it began
	searchedAt time.Time   // when it ended
	sent       uint64      // bytes to the carrier until then
	search     *pmtuSearch // nil: there is none now
}

// firstHop is where packets to a peer go first.
type firstHop struct {
	nextHop  cluster.TunnelKey
	endpoint netip.AddrPort
}

// pmtuSearch is for the largest probe that returns.
type pmtuSearch struct {
	previousMTU  int // the MTU until now
	largestAcked int // the largest so far
	failedRounds int // rounds since it came
}

// pathTable are those to all peers.
type pathTable map[cluster.TunnelKey]*pathState

// syncPeers has a path for each of the peers and for no other. A new one begins with the MTU that the route to its peer has, if it has one.
func (all pathTable) syncPeers(peers []peer, routed map[netip.Prefix]int) {
	wanted := make(map[cluster.TunnelKey]bool, len(peers))
	for _, p := range peers {
		if wanted[p.key] = true; all[p.key] == nil {
			all[p.key] = &pathState{mtu: mtuOf(p.subnet, routed)}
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
func (all pathTable) advance(d deviceState, peers []peer, replies []probe, now time.Time) (send []probe, changed []peer) {
	largest := map[netip.Addr]int{}
	for _, back := range replies {
		largest[back.peer] = max(largest[back.peer], back.size)
	}
	var due []peer
	searches := 0
	for _, p := range peers {
		to, address := all[p.key], addressOf(p.subnet)
		switch {
		case to.search == nil:
			if to.isSearchDue(p.nextHop, d.peers[p.nextHop], now) {
				due = append(due, p)
			}
		case to.search.recordRound(largest[address]):
			searches++
			send = append(send, to.search.probes(address)...)
		case to.finishSearch(d.peers[p.nextHop].sent, now):
			changed = append(changed, p)
		}
	}
	slices.SortStableFunc(due, func(a, b peer) int { return all[a.key].searchedAt.Compare(all[b.key].searchedAt) })
	for _, p := range due[:min(len(due), maxSearches-searches)] {
		to := all[p.key]
		to.hop, to.search = firstHop{p.nextHop, d.peers[p.nextHop].endpoint}, &pmtuSearch{previousMTU: to.mtu}
		send = append(send, to.search.probes(addressOf(p.subnet))...)
	}
	return send, changed
}

// isSearchDue reports whether it is time for a search, by what the device knows of the peer that carries the packets. One that is silent gets none: the
// device would hold its probes in memory until there are keys.
func (p *pathState) isSearchDue(nextHop cluster.TunnelKey, c peerStatus, now time.Time) bool {
	if isSilent(c.lastHandshake, now) || now.Sub(p.searchedAt) < minReprobeInterval {
		return false
	}
	return p.hop != firstHop{nextHop, c.endpoint} || c.sent >= p.sent+reprobeBytes || c.sent < p.sent // the last: it was made anew
}

// finishSearch ends the search, and reports whether the MTU has changed. Where nothing came back it stays: that says nothing of sizes.
func (p *pathState) finishSearch(sent uint64, now time.Time) (changed bool) {
	before := p.mtu
	p.mtu = cmp.Or(p.search.largestAcked, before)
	p.searchedAt, p.sent, p.search = now, sent, nil
	return p.mtu != before
}

// recordRound takes in the size of the largest probe that returned in a round, 0 if none did, and reports whether the search goes on.
func (s *pmtuSearch) recordRound(size int) bool {
	if s.failedRounds++; size > s.largestAcked {
		s.largestAcked, s.failedRounds = size, 0
	}
	return s.largestAcked < MTU && s.largestAcked != s.previousMTU && s.failedRounds < maxFailedRounds
}

// probes are those of the next round, the largest first. Until one has returned they ask whether all is as before, which is all that most searches need. Then
// they are all larger than what passes, and close together just above it: so one that is lost by chance is sent again.
func (s *pmtuSearch) probes(to netip.Addr) (all []probe) {
	for size := MTU; size >= LeastMTU && size > s.largestAcked; size -= fineStep {
		initial := size == MTU || size == s.previousMTU+fineStep || size == s.previousMTU || size == LeastMTU
		if s.largestAcked == 0 && initial || s.largestAcked > 0 && (size%coarseStep == 0 || size < s.largestAcked+coarseStep) {
			all = append(all, probe{to, size})
		}
	}
	return all
}
