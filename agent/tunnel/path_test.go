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
	sent    int // bytes, to all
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
		l.all(func(c *contact) { c.sent += traffic })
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
	for largest := leastMTU; largest <= MTU+grain; largest++ {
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
	for _, c := range []struct {
		what          string
		before, after int // that pass
		change        func(*contact)
		want          int
	}{
		{"nothing is sent", MTU, 1000, func(*contact) {}, MTU},
		{"new keys, where all is well", MTU, 1000, func(c *contact) { c.heard = c.heard.Add(time.Minute) }, MTU},
		{"a connection sends its packet again and again", MTU, 1000, func(c *contact) { c.sent += 4 * MTU }, 992},
		{"the peer speaks from elsewhere", MTU, 1000, func(c *contact) { c.endpoint = netip.MustParseAddrPort("198.51.100.2:4649") }, 992},
		{"narrower still", 1000, 800, func(c *contact) { c.sent += 4 * MTU }, 800},
		{"new keys, where it was narrow", 1000, MTU, func(c *contact) { c.heard = c.heard.Add(time.Minute) }, MTU},
		{"new keys, where nothing came back", 0, 1000, func(c *contact) { c.heard = c.heard.Add(time.Minute) }, 992},
		{"nothing comes back any more", 1000, 0, func(c *contact) { c.sent += 4 * MTU }, 992},
	} {
		l := newLines(1, c.before)
		l.pass(time.Minute, 0)
		l.largest = c.after
		l.all(c.change)
		if l.pass(time.Minute, 0); l.wrong(c.want) > 0 {
			t.Errorf("%s: %+v, want %d", c.what, l.known[l.peers[0].key], c.want)
		}
	}
}

func TestWhatSearchesCost(t *testing.T) {
	l := newLines(100, MTU)
	l.all(func(c *contact) { c.heard = time.Time{} })
	if l.pass(time.Minute, 0); l.sent > 0 {
		t.Errorf("%d bytes to peers that were never heard", l.sent)
	}
	l.all(func(c *contact) { c.heard = now })
	if l.pass(10*time.Minute, 0); l.sent != 100*MTU {
		t.Errorf("%d bytes to idle peers, want one packet to each", l.sent)
	}
	l.sent = 0
	if l.pass(time.Minute, 1<<20); l.sent > 100*MTU*int(time.Minute/pathRest) {
		t.Errorf("%d bytes in a minute to busy peers", l.sent)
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
		if !p.found || p.mtu < MTU-stride {
			t.Errorf("one is %+v", p)
		}
	}
	if n := l.wrong(MTU); n > 2 {
		t.Errorf("%d of 1000 are taken for narrow", n)
	}
}
