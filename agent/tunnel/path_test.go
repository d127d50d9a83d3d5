package tunnel

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// lines are the paths of a node as they truly are, beside what it knows of them.
type lines struct {
	peers  []peer
	device device
	known  paths
	now    time.Time

	largest int        // that returns
	loss    float64    // of the others
	dice    *rand.Rand // for that
	late    int        // rounds after the next in which they return
	flying  [][]probe
	sent    int  // bytes, to all
	gone    bool // no more keys are agreed on
}

func newLines(count, largest int) *lines {
	l := &lines{device: device{peers: map[cluster.TunnelKey]contact{}}, known: paths{}, now: now, largest: largest, dice: rand.New(rand.NewPCG(1, uint64(largest)))}
	for i := range count {
		key := cluster.TunnelKey{1, byte(i >> 8), byte(i)}
		l.peers = append(l.peers, peer{key: key, carrier: key, subnet: cluster.AddressRange{IPv4: netip.MustParsePrefix(fmt.Sprintf("10.%d.%d.0/24", i>>8, i&255))}})
		l.device.peers[key] = contact{heard: now, endpoint: netip.MustParseAddrPort("192.0.2.2:4649")}
	}
	l.known.follow(l.peers, nil)
	return l
}

// all changes what the device knows of each peer.
func (l *lines) all(change func(*contact)) {
	for key, c := range l.device.peers {
		change(&c)
		l.device.peers[key] = c
	}
}

// pass lets time pass, in which instances send so many bytes to each peer in a round.
func (l *lines) pass(d time.Duration, traffic uint64) {
	for range d / round {
		var returned, back []probe
		if len(l.flying) > l.late {
			returned, l.flying = l.flying[0], l.flying[1:]
		}
		send, _ := l.known.advance(l.device, l.peers, returned, l.now)
		for _, p := range send {
			if l.sent += p.size; p.size <= l.largest && l.dice.Float64() >= l.loss {
				back = append(back, p)
			}
		}
		l.flying, l.now = append(l.flying, back), l.now.Add(round)
		l.all(func(c *contact) {
			if c.sent += traffic; !l.gone && l.now.Sub(c.heard) > 2*time.Minute {
				c.heard = l.now
			}
		})
	}
}

// wrong is how many paths have another MTU.
func (l *lines) wrong(mtu int) (n int) {
	for _, p := range l.known {
		if p.mtu != mtu {
			n++
		}
	}
	return n
}

func TestEveryWidthOfAPathIsFound(t *testing.T) {
	for largest := LeastMTU; largest <= MTU+grain; largest++ {
		for late, within := range []time.Duration{4 * time.Second, 6 * time.Second, 8 * time.Second} {
			l := newLines(1, largest)
			l.late = late
			if l.pass(within, 0); l.wrong(min(MTU, largest/grain*grain)) > 0 {
				t.Fatalf("%d bytes pass, %d rounds late: %+v after %v", largest, late, l.known[l.peers[0].key], within)
			}
		}
	}
}

func TestWhenAPathIsSearchedAnew(t *testing.T) {
	used := func(l *lines) { l.all(func(c *contact) { c.sent += 4 * MTU }) }
	relayed := func(l *lines) { l.peers[0].carrier = l.peers[1].key }
	for _, c := range []struct {
		what          string
		before, after int // that pass
		change        func(*lines)
		want          int
	}{
		{"nothing is sent", MTU, 1000, func(*lines) {}, MTU},
		{"a connection sends its packet again and again", MTU, 1000, used, 992},
		{"the peer speaks from elsewhere", MTU, 1000, func(l *lines) {
			l.all(func(c *contact) { c.endpoint = netip.MustParseAddrPort("198.51.100.2:4649") })
		}, 992},
		{"another one relays", MTU, 1000, relayed, 992},
		{"narrower still", 1000, 800, used, 800},
		{"a little wider", 1000, 1010, used, 1008},
		{"much wider", 800, 1200, used, 1200},
		{"wide again", 1000, MTU, used, MTU},
		{"nothing came back at first", 0, 1000, used, 992},
		{"nothing comes back any more", 1000, 0, used, 992},
	} {
		l := newLines(2, c.before)
		l.pass(time.Minute, 0)
		l.largest = c.after
		c.change(l)
		if l.pass(time.Minute, 0); l.known[l.peers[0].key].mtu != c.want {
			t.Errorf("%s: %+v, want %d", c.what, l.known[l.peers[0].key], c.want)
		}
	}
}

// TestWhatSearchesCost counts the bytes of probes to one peer in ten minutes, long after the first search.
func TestWhatSearchesCost(t *testing.T) {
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
		l := newLines(1, c.largest)
		l.gone = c.gone
		l.pass(5*time.Minute, c.traffic)
		l.sent = 0
		if l.pass(10*time.Minute, c.traffic); l.sent > c.most {
			t.Errorf("%s: %d bytes, want %d at most", c.what, l.sent, c.most)
		}
	}
}

func TestEachOfManyBusyPathsHasItsTurn(t *testing.T) {
	l := newLines(1000, 1000)
	if l.pass(5*time.Minute, 1<<20); l.wrong(992) > 0 {
		t.Errorf("%d paths are not known", l.wrong(992))
	}
}

// TestLossIsNoNarrowPath: where one packet of ten is lost in each direction, hardly a path is taken for narrow, and none for much narrower.
func TestLossIsNoNarrowPath(t *testing.T) {
	l := newLines(1000, MTU)
	l.loss = 1 - 0.9*0.9
	l.pass(5*time.Minute, 0)
	for _, p := range l.known {
		if p.searched.IsZero() || p.mtu < MTU-stride {
			t.Errorf("one is %+v", p)
		}
	}
	if n := l.wrong(MTU); n > 2 {
		t.Errorf("%d of 1000 are taken for narrow", n)
	}
}
