package gossip

import (
	"net/netip"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/cluster/cluster/cluster"
)

// newTestNATRoutes returns routes with no member behind NAT.
func newTestNATRoutes(t *testing.T) *natRoutes {
	t.Helper()
	ring, err := memberlist.NewKeyring(nil, make([]byte, keySize))
	if err != nil {
		t.Fatal(err)
	}
	return newNATRoutes(ring, nil, func([]byte, string) (time.Time, error) { return time.Now(), nil }, func() {})
}

func FuzzNATPacket(f *testing.F) {
	const self = "me"
	key := make([]byte, keySize)
	name := nameOf(cluster.ID{1}, netip.MustParseAddrPort("192.168.1.2:4648"))
	for _, n := range []natPacket{
		{kind: kindKeepalive, name: name, cookie: [cookieSize]byte{1}},
		{kind: kindObserved, name: name, observed: netip.MustParseAddrPort("[fd77::1]:4648"), to: self},
		{kind: kindRelay, name: name, body: []byte("anything")},
	} {
		b := n.encode(key)
		f.Add(b[:len(b)-macSize])
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if _, ok := decodeNATPacket(text, self, [][]byte{key}); ok {
			t.Fatal("an unsigned packet was accepted")
		}
		to := ""
		if len(text) > 1 && text[1] == kindObserved {
			to = self
		}
		n, ok := decodeNATPacket(append(append([]byte{}, text...), macOf(key, text, to)...), self, [][]byte{key})
		if !ok {
			return
		}
		again, ok := decodeNATPacket(n.encode(key), self, [][]byte{key})
		if !ok || again.kind != n.kind || again.name != n.name || again.cookie != n.cookie || again.observed != n.observed || string(again.body) != string(n.body) {
			t.Fatalf("round trip changed %+v to %+v", n, again)
		}
	})
}

// A keepalive replayed from another address must not redirect traffic.
func TestReplayedKeepaliveIsIgnored(t *testing.T) {
	p := newTestNATRoutes(t)
	name := nameOf(cluster.ID{1}, netip.MustParseAddrPort("192.168.1.2:4648"))
	var answer natPacket
	p.send = func(b []byte, _ string) (time.Time, error) {
		answer, _ = decodeNATPacket(b, name, p.keyring.GetKeys())
		return time.Now(), nil
	}
	home, elsewhere := netip.MustParseAddrPort("203.0.113.1:4648"), netip.MustParseAddrPort("203.0.113.9:9")
	greet := func(cookie [cookieSize]byte, from netip.AddrPort) {
		p.handlePacket(natPacket{kind: kindKeepalive, name: name, cookie: cookie}.encode(p.keyring.GetPrimaryKey()), from)
	}
	goes := func() string { direct, _ := p.routeTo(name, "192.168.1.2:4648"); return direct }
	greet([cookieSize]byte{}, home)
	if answer.observed != home || goes() != "192.168.1.2:4648" {
		t.Fatalf("first keepalive: reply %+v, destination %s; want the observed address and an unchanged destination", answer, goes())
	}
	cookie := answer.cookie
	greet(cookie, home)
	greet(cookie, elsewhere)
	if goes() != home.String() {
		t.Errorf("destination = %s, want %s", goes(), home)
	}
}

// A host that sends from another of its own addresses, or has port forwarding, does not count as
// behind NAT.
func TestNATDetection(t *testing.T) {
	for seen, want := range map[string]bool{
		"203.0.113.1:4648":  true,
		"192.168.1.2:31000": false, // same address, different port
		"192.168.7.2:4648":  false, // another address of this host
	} {
		p := newTestNATRoutes(t)
		p.addr = netip.MustParseAddrPort("192.168.1.2:4648")
		p.isLocal = func(a netip.Addr) bool { return netip.MustParsePrefix("192.168.0.0/16").Contains(a) }
		other := netip.MustParseAddrPort("198.51.100.1:4648")
		name := nameOf(cluster.ID{1}, other)
		p.updatePeer(name, other, version{}, true)
		p.handlePacket(natPacket{kind: kindObserved, name: name, observed: netip.MustParseAddrPort(seen)}.encode(p.keyring.GetPrimaryKey()), other)
		if _, behindNAT := p.observedAddrLocked(); behindNAT != want {
			t.Errorf("observed as %s: behindNAT = %v, want %v", seen, behindNAT, want)
		}
	}
}

// A reply meant for one node must not make another recipient believe that it is behind NAT.
func TestObservedAddrIsBoundToRecipient(t *testing.T) {
	other, home := netip.MustParseAddrPort("198.51.100.1:4648"), netip.MustParseAddrPort("203.0.113.1:4648")
	node := func(id byte, at netip.AddrPort) *natRoutes {
		p := newTestNATRoutes(t)
		p.addr, p.name, p.isLocal = at, nameOf(cluster.ID{id}, at), func(netip.Addr) bool { return false }
		p.updatePeer(nameOf(cluster.ID{1}, other), other, version{}, true)
		return p
	}
	member := node(1, other)
	sender, third := node(2, netip.MustParseAddrPort("192.168.1.2:4648")), node(3, netip.MustParseAddrPort("198.51.100.3:4648"))
	member.send = func(b []byte, _ string) (time.Time, error) {
		sender.handlePacket(b, other)
		third.handlePacket(b, other)
		return time.Now(), nil
	}
	member.handlePacket(natPacket{kind: kindKeepalive, name: sender.name}.encode(member.keyring.GetPrimaryKey()), home)
	if at, behindNAT := sender.observedAddrLocked(); !behindNAT || at != home {
		t.Errorf("the sender's observed address = %v, %v; want %v, true", at, behindNAT, home)
	}
	if at, behindNAT := third.observedAddrLocked(); behindNAT {
		t.Errorf("a third node considers itself behind NAT at %v", at)
	}
}
