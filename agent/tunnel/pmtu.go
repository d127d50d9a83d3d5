package tunnel

import (
	"cmp"
	"maps"
	"net/netip"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// This file implements path MTU discovery (RFC 8899) for paths that silently drop large packets. A
// node sends probes of several sizes through the tunnel, and the peer's kernel echoes them. The
// largest probe that returns becomes the MTU of the route to that peer.

// Steps between probe sizes, in bytes.
const (
	coarseStep = 64 // across the whole range
	fineStep   = 16 // near the known size; WireGuard pads packets to multiples of 16
)

const (
	// probeInterval is the time between rounds of probes.
	probeInterval = 500 * time.Millisecond
	// maxFailedRounds is the number of rounds without a larger reply after which a search ends.
	maxFailedRounds = 4
	// maxSearches limits how many paths are searched concurrently.
	maxSearches = 16

	// A path can change unnoticed, so it is searched again after reprobeBytes of traffic, which a
	// stalled connection's retransmissions reach, but no sooner than minReprobeInterval.
	reprobeBytes       = 4 << 10
	minReprobeInterval = 4 * time.Second
	// pmtuCheckInterval is how often to check whether a search is due.
	pmtuCheckInterval = 5 * time.Second
)

// probe is an echo request to a peer's own address, or its reply.
type probe struct {
	peer netip.Addr
	size int
}

// pathState is the MTU state of the path to one peer.
type pathState struct {
	mtu int // inside the tunnel

	hop        firstHop    // at the start of the last search
	searchedAt time.Time   // end of the last search
	sent       uint64      // bytes sent to the next hop at that time
	search     *pmtuSearch // nil if no search is running
}

// firstHop is the peer and endpoint to which packets for a destination are sent.
type firstHop struct {
	nextHop  cluster.TunnelKey
	endpoint netip.AddrPort
}

// pmtuSearch is a search for the largest probe that returns.
type pmtuSearch struct {
	previousMTU  int
	largestAcked int // size of the largest reply so far
	failedRounds int // rounds since that reply
}

// pathTable holds the path state of all peers.
type pathTable map[cluster.TunnelKey]*pathState

// syncPeers adds and removes paths to match the peers. A new path starts with the MTU of its
// existing route, if any.
func (all pathTable) syncPeers(peers []peer, routed map[netip.Prefix]int) {
	wanted := make(map[cluster.TunnelKey]bool, len(peers))
	for _, p := range peers {
		if wanted[p.key] = true; all[p.key] == nil {
			all[p.key] = &pathState{mtu: mtuOf(p.subnet, routed)}
		}
	}
	maps.DeleteFunc(all, func(key cluster.TunnelKey, _ *pathState) bool { return !wanted[key] })
}

// mtuOf returns the MTU for a subnet, given the MTUs of the routes.
func mtuOf(subnet cluster.AddressRange, routed map[netip.Prefix]int) int {
	for _, prefix := range subnet.Prefixes() {
		if mtu := routed[prefix]; mtu != 0 {
			return mtu
		}
	}
	return MTU
}

// advance runs one round. It consumes the replies, and returns the probes to send and the peers
// whose MTU changed. It returns no probes if no search is running.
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
	lists.SortStable(due, func(a, b peer) int { return all[a.key].searchedAt.Compare(all[b.key].searchedAt) })
	for _, p := range due[:min(len(due), maxSearches-searches)] {
		to := all[p.key]
		to.hop, to.search = firstHop{p.nextHop, d.peers[p.nextHop].endpoint}, &pmtuSearch{previousMTU: to.mtu}
		send = append(send, to.search.probes(addressOf(p.subnet))...)
	}
	return send, changed
}

// isSearchDue reports whether to start a search, given the status of the next hop. A silent peer is
// not probed, because the device would queue the probes until the next handshake.
func (p *pathState) isSearchDue(nextHop cluster.TunnelKey, c peerStatus, now time.Time) bool {
	if isSilent(c.lastHandshake, now) || now.Sub(p.searchedAt) < minReprobeInterval {
		return false
	}
	return p.hop != firstHop{nextHop, c.endpoint} || c.sent >= p.sent+reprobeBytes || c.sent < p.sent // a lower count means that the peer was recreated
}

// finishSearch ends the search and reports whether the MTU changed. If no probe returned, the MTU
// is kept, because that says nothing about sizes.
func (p *pathState) finishSearch(sent uint64, now time.Time) (changed bool) {
	before := p.mtu
	p.mtu = cmp.Or(p.search.largestAcked, before)
	p.searchedAt, p.sent, p.search = now, sent, nil
	return p.mtu != before
}

// recordRound records the size of a round's largest reply, or 0 for none, and reports whether the
// search continues.
func (s *pmtuSearch) recordRound(size int) bool {
	if s.failedRounds++; size > s.largestAcked {
		s.largestAcked, s.failedRounds = size, 0
	}
	return s.largestAcked < MTU && s.largestAcked != s.previousMTU && s.failedRounds < maxFailedRounds
}

// probes returns the next round's probes, largest first. Until the first reply they only check
// whether the MTU is unchanged, which is all that most searches need. After that, all are larger
// than largestAcked and closely spaced just above it, so a randomly lost probe is sent again.
func (s *pmtuSearch) probes(to netip.Addr) (all []probe) {
	for size := MTU; size >= MinMTU && size > s.largestAcked; size -= fineStep {
		initial := size == MTU || size == s.previousMTU+fineStep || size == s.previousMTU || size == MinMTU
		if s.largestAcked == 0 && initial || s.largestAcked > 0 && (size%coarseStep == 0 || size < s.largestAcked+coarseStep) {
			all = append(all, probe{to, size})
		}
	}
	return all
}
