package tunnel

import (
	"bufio"
	"bytes"
	"errors"
	"net/netip"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

var now = time.Unix(2_000_000_000, 0)

// testMember returns a member with a tunnel.
func testMember(number byte, name, v4 string, given int64, change func(*cluster.Member)) cluster.Member {
	within := cluster.AddressRange{IPv4: netip.MustParsePrefix("10.130.0.0/16")}
	m := cluster.Member{State: cluster.MemberAlive, Record: cluster.Record{Node: cluster.ID{number}, Name: name, Address: netip.AddrFrom4([4]byte{192, 0, 2, number}), Tunnel: &cluster.Tunnel{
		Key: cluster.TunnelKey{number}, Port: 4649, Subnet: cluster.Subnet{AddressRange: cluster.AddressRange{IPv4: netip.MustParsePrefix(v4)}, Range: within, Given: given}}}}
	if change != nil {
		change(&m)
	}
	return m
}

func TestPeerSelection(t *testing.T) {
	self := testMember(1, "self", "10.130.0.0/24", 1, nil)
	for _, c := range []struct {
		what    string
		members []cluster.Member
		want    string
	}{
		{"only this node", []cluster.Member{self}, ""},
		{"peers sorted by name", []cluster.Member{self, testMember(3, "c", "10.130.3.0/24", 3, nil), testMember(2, "b", "10.130.2.0/24", 2, nil)}, "b 192.0.2.2:4649, c 192.0.2.3:4649"},
		{"unresponsive node", []cluster.Member{testMember(2, "b", "10.130.2.0/24", 2, func(m *cluster.Member) { m.State = cluster.MemberDead })}, "b 192.0.2.2:4649"},
		{"node that left", []cluster.Member{testMember(2, "b", "10.130.2.0/24", 2, func(m *cluster.Member) { m.State = cluster.MemberLeft })}, ""},
		{"node without bridge allocations", []cluster.Member{testMember(2, "b", "10.130.2.0/24", 2, func(m *cluster.Member) { m.Tunnel = nil })}, ""},
		{"node with another advertised address", []cluster.Member{testMember(2, "b", "10.130.2.0/24", 2, func(m *cluster.Member) { m.RPC = "198.51.100.7:4647" })}, "b 198.51.100.7:4649"},
		{"node that advertises a host name", []cluster.Member{testMember(2, "b", "10.130.2.0/24", 2, func(m *cluster.Member) { m.RPC = "b.example.com:4647" })}, "b 192.0.2.2:4649"},
		{"duplicate subnet", []cluster.Member{testMember(2, "b", "10.130.2.0/24", 9, nil), testMember(3, "c", "10.130.2.128/25", 3, nil)}, "c 192.0.2.3:4649"},
		{"duplicate of the local subnet", []cluster.Member{testMember(2, "b", "10.130.0.0/24", 0, nil)}, ""},
		{"subnet that covers all addresses", []cluster.Member{testMember(2, "b", "0.0.0.0/0", 2, nil)}, ""},
		{"subnet that covers the whole range", []cluster.Member{testMember(2, "b", "10.130.0.0/16", 2, nil)}, ""},
		{"subnet outside the range", []cluster.Member{testMember(2, "b", "10.131.0.0/24", 2, func(m *cluster.Member) { m.Tunnel.Subnet.Range.IPv4 = netip.MustParsePrefix("10.131.0.0/16") })}, ""},
	} {
		var got []string
		for _, p := range peersOf(self.Node, self.Tunnel.Subnet, c.members) {
			got = append(got, p.name+" "+p.endpoint.String())
		}
		if text := strings.Join(got, ", "); text != c.want {
			t.Errorf("%s: %q, want %q", c.what, text, c.want)
		}
	}
}

func TestUnknownPeers(t *testing.T) {
	self, b := testMember(1, "self", "10.130.0.0/24", 1, nil), testMember(2, "b", "10.130.2.0/24", 2, nil)
	for _, c := range []struct {
		what   string
		other  cluster.Member
		silent time.Duration
		kept   bool
	}{
		{"gossip has only another node", testMember(3, "c", "10.130.3.0/24", 3, nil), time.Minute, true},
		{"silent peer", self, time.Hour, false},
		{"gossip has the node", b, 0, false},
		{"node that left", testMember(2, "b", "10.130.2.0/24", 2, func(m *cluster.Member) { m.State = cluster.MemberLeft }), 0, false},
		{"new key", testMember(2, "b", "10.130.2.0/24", 2, func(m *cluster.Member) { m.Tunnel.Key[1] = 1 }), 0, false},
		{"reassigned subnet", testMember(3, "c", "10.130.2.0/24", 3, nil), 0, false},
	} {
		have := deviceState{peers: map[cluster.TunnelKey]peerStatus{b.Tunnel.Key: {allowed: b.Tunnel.Subnet.Prefixes(), lastHandshake: now.Add(-c.silent)}}}
		if got := unknownPeers(have, self.Node, self.Tunnel.Subnet, []cluster.Member{self, c.other}, now); (len(got) == 1) != c.kept {
			t.Errorf("%s: %+v, want kept = %v", c.what, got, c.kept)
		}
	}
}

func TestDiffDevice(t *testing.T) {
	key := cluster.TunnelKey{9}
	b := peer{key: cluster.TunnelKey{2}, subnet: cluster.AddressRange{IPv4: netip.MustParsePrefix("10.130.2.0/24")}, endpoint: netip.MustParseAddrPort("192.0.2.2:4649"), keepalive: keepaliveInterval}
	b.allowed = b.subnet.Prefixes()
	behind := netip.MustParseAddrPort("203.0.113.5:31000")
	is := func(endpoint netip.AddrPort, silent time.Duration) deviceState {
		return deviceState{key: key, port: 4649, peers: map[cluster.TunnelKey]peerStatus{b.key: {endpoint: endpoint, allowed: b.subnet.Prefixes(), keepalive: keepaliveInterval, lastHandshake: now.Add(-silent)}}}
	}
	full := peerChange{key: b.key, endpoint: b.endpoint, allowed: b.subnet.Prefixes(), keepalive: keepaliveInterval}
	for _, c := range []struct {
		what string
		have deviceState
		want []peer
		then deviceChange
	}{
		{"new peer", deviceState{}, []peer{b}, deviceChange{key: key, port: 4649, peers: []peerChange{full}}},
		{"nothing", is(b.endpoint, time.Minute), []peer{b}, deviceChange{}},
		{"the device has clamped the key", deviceState{key: cluster.TunnelKey{0: 8, 31: 64}, port: 4649}, nil, deviceChange{}},
		{"another key", deviceState{key: cluster.TunnelKey{0: 16, 31: 64}, port: 4649}, nil, deviceChange{key: key}},
		{"peer roams to another endpoint", is(behind, time.Minute), []peer{b}, deviceChange{}},
		{"peer roamed earlier", is(behind, time.Hour), []peer{b}, deviceChange{peers: []peerChange{{key: b.key, endpoint: b.endpoint}}}},
		{"the clock jumps ahead", is(b.endpoint, 24*time.Hour), []peer{b}, deviceChange{}},
		{"the clock jumps back", is(b.endpoint, -24*time.Hour), []peer{b}, deviceChange{}},
		{"peer roamed before the clock jumped back", is(behind, -24*time.Hour), []peer{b}, deviceChange{peers: []peerChange{{key: b.key, endpoint: b.endpoint}}}},
		{"peer removed", is(b.endpoint, 0), nil, deviceChange{peers: []peerChange{{key: b.key, remove: true}}}},
	} {
		if got := diffDevice(c.have, key, 4649, c.want, now); !reflect.DeepEqual(got, c.then) && !(got.isEmpty() && c.then.isEmpty()) {
			t.Errorf("%s: %+v, want %+v", c.what, got, c.then)
		}
	}
}

func TestReadDevice(t *testing.T) {
	answer := strings.Join([]string{"private_key=" + strings.Repeat("01", 32), "listen_port=4649", "public_key=" + strings.Repeat("02", 32), "preshared_key=" + strings.Repeat("00", 32),
		"endpoint=[2001:db8::1]:4649", "last_handshake_time_sec=7", "last_handshake_time_nsec=5", "tx_bytes=10", "rx_bytes=20", "persistent_keepalive_interval=25",
		"allowed_ip=10.130.2.0/24", "allowed_ip=fd01:0:0:2::/64", "public_key=" + strings.Repeat("03", 32), "rx_bytes=1", "errno=0", "", "rest"}, "\n")
	in := bufio.NewReader(strings.NewReader(answer))
	d, err := readDevice(in)
	first := d.peers[cluster.TunnelKey(bytes.Repeat([]byte{2}, 32))]
	if err != nil || d.port != 4649 || len(d.peers) != 2 || first.received != 20 || first.sent != 10 || !first.lastHandshake.Equal(time.Unix(7, 5)) || len(first.allowed) != 2 || first.keepalive != keepaliveInterval {
		t.Errorf("got %+v, %v; want 2 peers with the input's values", d, err)
	}
	if rest, _ := in.Peek(4); string(rest) != "rest" {
		t.Errorf("remaining input = %q, want \"rest\"", rest)
	}
	if _, err := readDevice(bufio.NewReader(strings.NewReader("errno=-98\n\n"))); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("a port in use: %v, want EADDRINUSE", err)
	}
	if _, err := readDevice(bufio.NewReader(strings.NewReader("private_key=secret\n\n"))); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("invalid key: error = %v, want one without the key", err)
	}
}

func FuzzReadDevice(f *testing.F) {
	f.Add([]byte("listen_port=4649\npublic_key=" + strings.Repeat("02", 32) + "\nallowed_ip=10.0.0.0/8\nerrno=0\n\n"))
	f.Add([]byte("errno=-9223372036854775808\n\n"))
	f.Fuzz(func(_ *testing.T, text []byte) {
		_, _ = readDevice(bufio.NewReader(bytes.NewReader(text)))
	})
}
