package nodedns

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
)

func TestContainerResolverAddresses(t *testing.T) {
	for _, test := range []struct{ name, node, gateways, taken, want, why string }{
		{"the node's address", "10.0.0.5", "172.17.0.1", "", "[10.0.0.5]", ""},
		{"no default network", "10.0.0.5", "", "", "[10.0.0.5]", ""},
		{"node's port is in use", "10.0.0.5", "172.17.0.1", "10.0.0.5", "[172.17.0.1]", ""},
		{"loopback", "127.0.0.1", "172.17.0.1 fd00::1", "", "[172.17.0.1]", ""},
		{"loopback of IPv6", "::1", "fe80::1 fd00::1", "", "[fd00::1]", ""},
		{"IPv6, containers of IPv4", "2001:db8::5", "172.17.0.1", "", "[172.17.0.1 2001:db8::5]", ""},
		{"IPv6 alone", "2001:db8::5", "fd00::1", "", "[2001:db8::5]", ""},
		{"all addresses are in use", "10.0.0.5", "172.17.0.1", "10.0.0.5 172.17.0.1", "[]", "listen for DNS on 10.0.0.5:53: the port is in use"},
		{"no address exists", "127.0.0.1", "", "", "[]", "containers cannot reach this node's address 127.0.0.1"},
	} {
		listened := map[string]int{}
		r := &ContainerResolver{}
		r.Enable(func() netip.Addr { return netip.MustParseAddr(test.node) }, func(address string) error {
			host, port, _ := net.SplitHostPort(address)
			if port != "53" {
				t.Errorf("%s: listening on %s, want port 53", test.name, address)
			}
			if slices.Contains(strings.Fields(test.taken), host) {
				return fmt.Errorf("listen: %w", syscall.EADDRINUSE)
			}
			listened[host]++
			return nil
		})
		var gateways []netip.Addr
		for _, text := range strings.Fields(test.gateways) {
			gateways = append(gateways, netip.MustParseAddr(text))
		}
		for range 2 { // the second call opens no listener
			got, err := r.Addresses(gateways)
			if fmt.Sprint(got) != test.want || (err == nil) != (test.why == "") || err != nil && !strings.Contains(err.Error(), test.why) {
				t.Errorf("%s: %v, %v; want %s", test.name, got, err, test.want)
			}
		}
		for host, times := range listened {
			if times != 1 {
				t.Errorf("%s: %d listeners on %s, want 1", test.name, times, host)
			}
		}
	}
	if _, err := (&ContainerResolver{}).Addresses(nil); err == nil {
		t.Error("a resolver that is not enabled returned no error")
	}
}
