package network

import (
	"fmt"
	"net"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
)

// allocInterface returns the IPv4 addresses of a namespace's interface, its routes without a gateway,
// and a handle for that namespace.
func (h *testHost) allocInterface(namespace string) (addresses, connected []string, handle *netlink.Handle, link netlink.Link) {
	h.Helper()
	handle, err := netlinkHandleAt(namespace)
	check(h, err)
	h.Cleanup(handle.Close)
	link, err = handle.LinkByName(Interface)
	check(h, err)
	all, err := handle.AddrList(link, netlink.FAMILY_V4)
	check(h, err)
	for _, a := range all {
		addresses = append(addresses, a.IPNet.String())
	}
	routes, err := handle.RouteList(link, netlink.FAMILY_V4)
	check(h, err)
	for _, r := range routes {
		if r.Gw == nil {
			connected = append(connected, r.Dst.String())
		}
	}
	slices.Sort(connected)
	return addresses, connected, handle, link
}

func TestAllocHasConnectedSubnet(t *testing.T) {
	host := newTestHost(t)
	id, web := host.join()
	_, db := host.join()
	own := web.Addresses[0]
	addresses, connected, handle, link := host.allocInterface(web.Namespace)
	if got, want := fmt.Sprint(addresses, connected), fmt.Sprintf("[%s/16] [10.64.0.0/16 169.254.1.1/32]", own); got != want {
		t.Errorf("addresses and connected routes are %s, want %s", got, want)
	}
	host.serveName(db.Namespace, "db", 80)
	host.expect(web.Namespace, db.Addresses[0], 80, "db "+own.String())
	_, lan, _ := net.ParseCIDR("192.0.2.0/24")
	if err := handle.RouteAdd(&netlink.Route{Dst: lan, Gw: gateway.AsSlice()}); err != nil {
		t.Errorf("a task cannot add a route through the gateway: %v", err)
	}

	// Up to 0.3.0, the address had no netmask. It must stay, because connections use it.
	old, err := netlink.ParseAddr(addresses[0])
	check(t, err)
	check(t, handle.AddrDel(link, old))
	check(t, addAddress(handle, link, own, 32, netlink.SCOPE_UNIVERSE))
	host.reopen()
	_, err = host.Join(t.Context(), Spec{Alloc: id})
	check(t, err)
	addresses, connected, _, _ = host.allocInterface(web.Namespace)
	if got, want := fmt.Sprint(addresses, connected), fmt.Sprintf("[%s/32] [10.64.0.0/16 169.254.1.1/32]", own); got != want {
		t.Errorf("after an upgrade, addresses and connected routes are %s, want %s", got, want)
	}
	host.expect(web.Namespace, db.Addresses[0], 80, "db "+own.String())
}
