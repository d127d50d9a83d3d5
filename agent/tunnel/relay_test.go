package tunnel

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// natTopology returns three public nodes, and four nodes behind NAT that reach all three.
func natTopology() []peer {
	var all []peer
	for i := range byte(7) {
		m := testMember(i+1, fmt.Sprintf("n%d", i+1), fmt.Sprintf("10.130.%d.0/24", i+1), int64(i), func(m *cluster.Member) {
			if i >= 3 {
				m.Behind = netip.AddrFrom4([4]byte{203, 0, 113, i})
				m.Tunnel.Seen = netip.AddrPortFrom(m.Behind, 4649)
				m.Tunnel.Heard = []string{cluster.ID{1}.Short(), cluster.ID{2}.Short(), cluster.ID{3}.Short()}
			}
		})
		all = append(all, peerOf(m))
	}
	return all
}

// without returns the peers of self.
func without(all []peer, self peer) []peer {
	return slices.DeleteFunc(slices.Clone(all), func(p peer) bool { return p.node == self.node })
}

func TestBothEndsPickSameRelay(t *testing.T) {
	all := natTopology()
	used := map[string]int{}
	for _, a := range all {
		for _, b := range without(all, a) {
			here, found := pickRelay(a, b, without(all, a))
			exists, also := pickRelay(b, a, without(all, b))
			if found != also || here.node != exists.node {
				t.Errorf("%s uses relay %s for %s, which uses %s; want the same", a.name, here.name, b.name, exists.name)
			}
			if want := a.isBehindNAT() && b.isBehindNAT(); found != want {
				t.Errorf("relay between %s and %s = %v, want %v", a.name, b.name, found, want)
			}
			if found {
				used[here.name]++
			}
		}
	}
	if len(used) < 2 {
		t.Errorf("relays in use = %v, want at least 2", used)
	}
}

func TestPickRelay(t *testing.T) {
	for _, c := range []struct {
		what  string
		apply func(all []peer)
		want  string // "" for no relay
	}{
		{"a relay that both reach", func(all []peer) {
			all[3].reachable, all[4].reachable = []string{all[0].node.Short(), all[1].node.Short()}, []string{all[1].node.Short()}
		}, "n2"},
		{"the live relay", func(all []peer) { all[0].alive, all[1].alive = false, false }, "n3"},
		{"no relay if they reach each other", func(all []peer) {
			all[3].reachable, all[4].reachable = append(all[3].reachable, all[4].node.Short()), append(all[4].reachable, all[3].node.Short())
		}, ""},
		{"no relay that both reach", func(all []peer) { all[3].reachable = nil }, ""},
	} {
		all := natTopology()
		c.apply(all)
		if relay, _ := pickRelay(all[3], all[4], all); relay.name != c.want {
			t.Errorf("%s: %q relays, want %q", c.what, relay.name, c.want)
		}
	}
	all := natTopology() // reachable in one direction only
	all[3].reachable = append(all[3].reachable, all[4].node.Short())
	if _, found := pickRelay(all[3], all[4], all); !found {
		t.Error("no relay for nodes that reach each other in only one direction")
	}
	for i := range 3 { // a dead relay is better than none
		all[i].alive = false
	}
	if _, found := pickRelay(all[3], all[4], all); !found {
		t.Error("no relay while the agents of all candidates are down")
	}
}

func TestEachPrefixHasOneNextHop(t *testing.T) {
	all := natTopology()
	for _, self := range all {
		peers := without(all, self)
		assignNextHops(self, peers, now)
		carried := map[netip.Prefix]int{}
		for _, p := range peers {
			for _, prefix := range p.allowed {
				carried[prefix]++
			}
			if self.isBehindNAT() && p.isBehindNAT() && (len(p.allowed) > 0 || p.via == "") {
				t.Errorf("%s sends directly to %s, want a relay", self.name, p.name)
			}
		}
		for _, p := range peers {
			if carried[p.subnet.IPv4] != 1 {
				t.Errorf("%s has %d next hops for %s, want 1", self.name, carried[p.subnet.IPv4], p.name)
			}
		}
	}
}

func TestPickEndpoint(t *testing.T) {
	all := natTopology()
	home, neighbour := all[3], all[4]
	neighbour.natAddr = home.natAddr
	var near []netip.AddrPort
	for i := range 2 {
		near = append(near, pickEndpoint(home, neighbour, now.Add(time.Duration(i)*endpointRotateInterval)))
	}
	slices.SortFunc(near, netip.AddrPort.Compare)
	if !slices.Equal(near, []netip.AddrPort{neighbour.endpoint, neighbour.observedAddr}) {
		t.Errorf("endpoints of a peer behind the same NAT = %v, want its local and public ones", near)
	}
	for _, c := range []struct {
		what    string
		self, p peer
		want    netip.AddrPort
	}{
		{"public peer", home, all[0], all[0].endpoint},
		{"peer behind another NAT", home, all[4], all[4].observedAddr},
		{"peer behind NAT, from a public node", all[0], home, netip.AddrPort{}},
	} {
		if got := pickEndpoint(c.self, c.p, now); got != c.want {
			t.Errorf("%s: endpoints = %v, want %v", c.what, got, c.want)
		}
	}
}

func TestSilentPeerBecomesUnreachable(t *testing.T) {
	p := natTopology()[4]
	device := func(received uint64) deviceState {
		return deviceState{peers: map[cluster.TunnelKey]peerStatus{p.key: {lastHandshake: now, received: received}}}
	}
	e := lastSeen{}
	e.update(device(100), now)
	if !e.isReachable(device(100), p, now) {
		t.Error("a peer is unreachable right after a handshake")
	}
	e.update(device(100), now.Add(natReceiveTimeout))
	if e.isReachable(device(100), p, now.Add(natReceiveTimeout)) {
		t.Error("a silent peer is still reachable")
	}
	e.update(device(101), now.Add(natReceiveTimeout))
	if !e.isReachable(device(101), p, now.Add(natReceiveTimeout)) {
		t.Error("a peer that sends again is still unreachable")
	}
}
