package fingerprint

import (
	"net/netip"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestHostNetworksGetAddresses(t *testing.T) {
	addrs := []interfaceAddr{{"lo", netip.MustParseAddr("127.0.0.1")}, {"eth1", netip.MustParseAddr("fd00::1")}, {"eth1", netip.MustParseAddr("192.168.1.4")},
		{"eth1", netip.MustParseAddr("10.9.0.1")}, {"eth2", netip.MustParseAddr("fd01::1")}}
	if state := mostPublicAddr(addrs); state != "fd00::1" {
		t.Errorf("mostPublicAddr = %s, want fd00::1", state)
	}
	for _, row := range []struct{ device, cidr, want string }{
		{"eth1", "", "192.168.1.4"},
		{"eth1", "10.9.0.0/16", "10.9.0.1"},
		{"", "10.9.0.0/16", "10.9.0.1"},
		{"", "fd00::/64", "fd00::1"},
		{"eth2", "", "fd01::1"},
		{"eth2", "10.9.0.0/16", ""},
		{"eth3", "", ""},
	} {
		state := ""
		for _, n := range hostNetworks([]cluster.HostNetwork{{Name: "x", Interface: row.device, CIDR: row.cidr, ReservedPorts: "22"}}, addrs) {
			state = n.Addresses[0].Address
			if n.Addresses[0].Alias != "x" || n.Addresses[0].ReservedPorts != "22" {
				t.Errorf("got %+v, want alias x and reserved port 22", n)
			}
		}
		if state != row.want {
			t.Errorf("%+v: got %q, want %q", row, state, row.want)
		}
	}
}
