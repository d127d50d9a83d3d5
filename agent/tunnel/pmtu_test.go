package tunnel

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// pathSim simulates a node's real paths alongside its knowledge of them.
type pathSim struct {
	peers  []peer
	device deviceState
	known  pathTable
	now    time.Time

	largest  int     // size of the largest probe that returns
	loss     float64 // loss rate of smaller probes
	rng      *rand.Rand
	late     int // extra rounds of delay for replies
	inFlight [][]probe
	sent     int  // total probe bytes
	gone     bool // handshakes have stopped
}

func newPathSim(count, largest int) *pathSim {
	l := &pathSim{device: deviceState{peers: map[cluster.TunnelKey]peerStatus{}}, known: pathTable{}, now: now, largest: largest, rng: rand.New(rand.NewPCG(1, uint64(largest)))}
	for i := range count {
		key := cluster.TunnelKey{1, byte(i >> 8), byte(i)}
		l.peers = append(l.peers, peer{key: key, nextHop: key, subnet: cluster.AddressRange{IPv4: netip.MustParsePrefix(fmt.Sprintf("10.%d.%d.0/24", i>>8, i&255))}})
		l.device.peers[key] = peerStatus{lastHandshake: now, endpoint: netip.MustParseAddrPort("192.0.2.2:4649")}
	}
	l.known.syncPeers(l.peers, nil)
	return l
}

// updatePeers modifies the device's status of every peer.
func (s *pathSim) updatePeers(change func(*peerStatus)) {
	for key, c := range s.device.peers {
		change(&c)
		s.device.peers[key] = c
	}
}

// advance simulates d, with traffic bytes sent to each peer per round.
func (s *pathSim) advance(d time.Duration, traffic uint64) {
	for range d / probeInterval {
		var replies, back []probe
		if len(s.inFlight) > s.late {
			replies, s.inFlight = s.inFlight[0], s.inFlight[1:]
		}
		send, _ := s.known.advance(s.device, s.peers, replies, s.now)
		for _, p := range send {
			if s.sent += p.size; p.size <= s.largest && s.rng.Float64() >= s.loss {
				back = append(back, p)
			}
		}
		s.inFlight, s.now = append(s.inFlight, back), s.now.Add(probeInterval)
		s.updatePeers(func(c *peerStatus) {
			if c.sent += traffic; !s.gone && s.now.Sub(c.lastHandshake) > 2*time.Minute {
				c.lastHandshake = s.now
			}
		})
	}
}

// countWrongMTU returns the number of paths with a different MTU.
func (s *pathSim) countWrongMTU(mtu int) (n int) {
	for _, p := range s.known {
		if p.mtu != mtu {
			n++
		}
	}
	return n
}

func TestSearchFindsEveryMTU(t *testing.T) {
	for largest := MinMTU; largest <= MTU+fineStep; largest++ {
		for late, within := range []time.Duration{4 * time.Second, 6 * time.Second, 8 * time.Second} {
			l := newPathSim(1, largest)
			l.late = late
			if l.advance(within, 0); l.countWrongMTU(min(MTU, largest/fineStep*fineStep)) > 0 {
				t.Fatalf("path MTU %d, replies %d rounds late: got %+v after %v, want that MTU rounded down", largest, late, l.known[l.peers[0].key], within)
			}
		}
	}
}

func TestSearchRestartConditions(t *testing.T) {
	used := func(l *pathSim) { l.updatePeers(func(c *peerStatus) { c.sent += 4 * MTU }) }
	relayed := func(l *pathSim) { l.peers[0].nextHop = l.peers[1].key }
	for _, c := range []struct {
		what          string
		before, after int // real path MTU
		apply         func(*pathSim)
		want          int
	}{
		{"nothing is sent", MTU, 1000, func(*pathSim) {}, MTU},
		{"a connection keeps retransmitting", MTU, 1000, used, 992},
		{"the peer's endpoint changes", MTU, 1000, func(l *pathSim) {
			l.updatePeers(func(c *peerStatus) { c.endpoint = netip.MustParseAddrPort("198.51.100.2:4649") })
		}, 992},
		{"the relay changes", MTU, 1000, relayed, 992},
		{"narrower still", 1000, 800, used, 800},
		{"the MTU rises slightly", 1000, 1010, used, 1008},
		{"much wider", 800, 1200, used, 1200},
		{"wide again", 1000, MTU, used, MTU},
		{"no replies at first", 0, 1000, used, 992},
		{"replies stop", 1000, 0, used, 992},
	} {
		l := newPathSim(2, c.before)
		l.advance(time.Minute, 0)
		l.largest = c.after
		c.apply(l)
		if l.advance(time.Minute, 0); l.known[l.peers[0].key].mtu != c.want {
			t.Errorf("%s: %+v, want %d", c.what, l.known[l.peers[0].key], c.want)
		}
	}
}

// TestProbeTrafficIsLimited counts the probe bytes to one peer over ten minutes, long after the
// first search.
func TestProbeTrafficIsLimited(t *testing.T) {
	const idle, busy = 2, 1 << 20 // bytes per round; keepalives and handshakes stay below idle
	for _, c := range []struct {
		what    string
		largest int
		traffic uint64
		gone    bool
		most    int
	}{
		{"idle", MTU, idle, false, 2 << 10},
		{"idle with a low MTU", 1000, idle, false, 4 << 10},
		{"idle peer that ignores probes", 0, idle, false, 8 << 10},
		{"busy", MTU, busy, false, 256 << 10},
		{"busy with a low MTU", 1000, busy, false, 512 << 10},
		{"busy peer that ignores probes", 0, busy, false, 1 << 20},
		{"traffic to a lost peer", 0, busy, true, 0},
	} {
		l := newPathSim(1, c.largest)
		l.gone = c.gone
		l.advance(5*time.Minute, c.traffic)
		l.sent = 0
		if l.advance(10*time.Minute, c.traffic); l.sent > c.most {
			t.Errorf("%s: %d bytes, want %d at most", c.what, l.sent, c.most)
		}
	}
}

func TestAllBusyPathsAreSearched(t *testing.T) {
	l := newPathSim(1000, 1000)
	if l.advance(5*time.Minute, 1<<20); l.countWrongMTU(992) > 0 {
		t.Errorf("%d paths have a wrong MTU, want none", l.countWrongMTU(992))
	}
}

// With 10 % loss in each direction, almost no path gets a lower MTU, and none a much lower one.
func TestPacketLossDoesNotLowerMTU(t *testing.T) {
	l := newPathSim(1000, MTU)
	l.loss = 1 - 0.9*0.9
	l.advance(5*time.Minute, 0)
	for _, p := range l.known {
		if p.searchedAt.IsZero() || p.mtu < MTU-coarseStep {
			t.Errorf("path = %+v, want nearly the full MTU", p)
		}
	}
	if n := l.countWrongMTU(MTU); n > 2 {
		t.Errorf("%d of 1000 paths have a lowered MTU, want at most 2", n)
	}
}
