package tunnel

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// pathSim are the paths of a node as they truly are, beside what it knows of them.
type pathSim struct {
	peers  []peer
	device deviceState
	known  pathTable
	now    time.Time

	largest  int        // that returns
	loss     float64    // of the others
	rng      *rand.Rand // for that
	late     int        // rounds after the next in which they return
	inFlight [][]probe
	sent     int  // bytes, to all
	gone     bool // no more keys are agreed on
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

// updatePeers changes what the device knows of each peer.
func (s *pathSim) updatePeers(change func(*peerStatus)) {
	for key, c := range s.device.peers {
		change(&c)
		s.device.peers[key] = c
	}
}

// advance lets time pass, in which instances send so many bytes to each peer in a round.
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

// countWrongMTU is how many paths have another MTU.
func (s *pathSim) countWrongMTU(mtu int) (n int) {
	for _, p := range s.known {
		if p.mtu != mtu {
			n++
		}
	}
	return n
}

func TestSearchFindsEveryMTU(t *testing.T) {
	for largest := LeastMTU; largest <= MTU+fineStep; largest++ {
		for late, within := range []time.Duration{4 * time.Second, 6 * time.Second, 8 * time.Second} {
			l := newPathSim(1, largest)
			l.late = late
			if l.advance(within, 0); l.countWrongMTU(min(MTU, largest/fineStep*fineStep)) > 0 {
				t.Fatalf("%d bytes pass, %d rounds late: %+v after %v", largest, late, l.known[l.peers[0].key], within)
			}
		}
	}
}

func TestSearchRestartConditions(t *testing.T) {
	used := func(l *pathSim) { l.updatePeers(func(c *peerStatus) { c.sent += 4 * MTU }) }
	relayed := func(l *pathSim) { l.peers[0].nextHop = l.peers[1].key }
	for _, c := range []struct {
		what          string
		before, after int // that pass
		apply         func(*pathSim)
		want          int
	}{
		{"nothing is sent", MTU, 1000, func(*pathSim) {}, MTU},
		{"a connection sends its packet again and again", MTU, 1000, used, 992},
		{"the peer speaks from elsewhere", MTU, 1000, func(l *pathSim) {
			l.updatePeers(func(c *peerStatus) { c.endpoint = netip.MustParseAddrPort("198.51.100.2:4649") })
		}, 992},
		{"another one relays", MTU, 1000, relayed, 992},
		{"narrower still", 1000, 800, used, 800},
		{"a little wider", 1000, 1010, used, 1008},
		{"much wider", 800, 1200, used, 1200},
		{"wide again", 1000, MTU, used, MTU},
		{"nothing came back at first", 0, 1000, used, 992},
		{"nothing comes back any more", 1000, 0, used, 992},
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

// TestProbeTrafficIsLimited counts the bytes of probes to one peer in ten minutes, long after the first search.
func TestProbeTrafficIsLimited(t *testing.T) {
	const idle, busy = 2, 1 << 20 // bytes in a round: keepalives and new keys are less than the first
	for _, c := range []struct {
		what    string
		largest int
		traffic uint64
		gone    bool
		most    int
	}{
		{"idle", MTU, idle, false, 2 << 10},
		{"idle and narrow", 1000, idle, false, 4 << 10},
		{"idle, and it ignores probes", 0, idle, false, 8 << 10},
		{"busy", MTU, busy, false, 256 << 10},
		{"busy and narrow", 1000, busy, false, 512 << 10},
		{"busy, and it ignores probes", 0, busy, false, 1 << 20},
		{"it is gone, and still called", 0, busy, true, 0},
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
		t.Errorf("%d paths are not known", l.countWrongMTU(992))
	}
}

// TestPacketLossDoesNotLowerMTU: where one packet of ten is lost in each direction, hardly a path is taken for narrow, and none for much narrower.
func TestPacketLossDoesNotLowerMTU(t *testing.T) {
	l := newPathSim(1000, MTU)
	l.loss = 1 - 0.9*0.9
	l.advance(5*time.Minute, 0)
	for _, p := range l.known {
		if p.searchedAt.IsZero() || p.mtu < MTU-coarseStep {
			t.Errorf("one is %+v", p)
		}
	}
	if n := l.countWrongMTU(MTU); n > 2 {
		t.Errorf("%d of 1000 are taken for narrow", n)
	}
}
