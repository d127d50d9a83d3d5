package network

import (
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestRedirectedDNSLeavesPort53Free(t *testing.T) {
	host := newTestHost(t)
	_, web := host.attach("shop", true)
	_, plain := host.join()
	host.setShopMembers(web)
	host.serveName(hostNamespace, "agent", RedirectedDNSPort)
	host.serveName(hostNamespace, "task", 53)
	from := " " + plain.Addresses[0].String()
	host.expect(plain.Namespace, gateway, 53, "task"+from)

	host.reopen() // the networks are those of an older agent
	check(t, host.RedirectDNS())
	host.expect(plain.Namespace, gateway, 53, "agent"+from)
	host.expect(web.Namespace, gateway, 53, "agent "+web.Addresses[0].String())
	host.expect(hostNamespace, gateway, 53, "agent "+Gateway)
	host.expect(host.client, node4, 53, "task "+client4.String())
	host.flushRules()
	host.mustReconcile()
	host.expect(plain.Namespace, gateway, 53, "agent"+from)

	host.reopen() // an agent that listens on port 53 takes over
	host.mustReconcile()
	host.expect(plain.Namespace, gateway, 53, "task"+from)
}

// addDockerContainer returns a network namespace behind the interface docker0, and the addresses of both.
func (h *testHost) addDockerContainer() (container string, bridge, inside netip.Prefix) {
	container = filepath.Join(h.TempDir(), "container")
	check(h, ensureNamespace(container, nil))
	h.Cleanup(func() { check(h, removeNamespace(container)) })
	handle, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	check(h, err)
	h.Cleanup(handle.Close)
	bridge, inside = netip.MustParsePrefix("172.17.0.1/16"), netip.MustParsePrefix("172.17.0.2/16")
	h.addVeth(handle, "docker0", container, Interface, []netip.Prefix{bridge}, []netip.Prefix{inside})
	return container, bridge, inside
}

func TestSharedDNSPort(t *testing.T) {
	host := newTestHost(t)
	container, bridge, _ := host.addDockerContainer()
	shared := NewSharedDNSPort("cl-")
	addresses := []netip.Addr{bridge.Addr(), node4, node6}
	for _, a := range addresses {
		check(t, shared.Add(a))
	}
	lan := host.client
	for _, c := range []struct {
		fromContainer, fromLAN string
		ports                  map[string]uint16
	}{
		{"agent", "agent", map[string]uint16{"agent": RedirectedDNSPort}},
		{"agent", "task", map[string]uint16{"agent": RedirectedDNSPort, "task": 53}},
		{"task", "task", map[string]uint16{"task": 53}},
	} {
		t.Run(c.fromContainer+" and "+c.fromLAN, func(t *testing.T) {
			host := &testHost{TB: t} // its servers end with the subtest
			for name, port := range c.ports {
				host.serveName(hostNamespace, name, port)
			}
			host.expect(container, bridge.Addr(), 53, c.fromContainer+" 172.17.0.2")
			host.expect(lan, node4, 53, c.fromLAN+" "+client4.String())
			host.expect(lan, node6, 53, c.fromLAN+" "+client6.String())
		})
		host.flushRules()
		check(t, shared.Restore())
	}

	next := NewSharedDNSPort("cl-")
	if got := slices.SortedFunc(slices.Values(next.Addresses()), netip.Addr.Compare); !slices.Equal(got, addresses) {
		t.Errorf("the next agent finds the addresses %v, want %v", got, addresses)
	}
	check(t, next.Remove())
	if rules := host.dumpRules(); strings.Contains(rules, "dns") {
		t.Errorf("rules remain:\n%s", rules)
	}
}
