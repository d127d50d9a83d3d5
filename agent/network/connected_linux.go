// This file makes an allocation's interface look like one on a Docker network. Programs take a
// netmask, or a route without a gateway, for their local network: the firewalls of VPN containers admit
// nothing else. No host answers ARP requests for those ranges, so the routes through the gateway keep
// precedence and carry the traffic.

package network

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// connectedMetric ranks a connected route behind the route through the gateway, whose metric is 0.
const connectedMetric = 1024

// addAllocAddress adds an address inside an allocation. An IPv4 address gets the netmask of the widest
// range that contains it. One that the interface already has is left as it is.
func addAllocAddress(h *netlink.Handle, link netlink.Link, a netip.Addr, ranges map[netip.Prefix]int) error {
	if a.Is6() {
		return addAddress(h, link, a, a.BitLen(), netlink.SCOPE_UNIVERSE)
	}
	have, err := retryDump(func() ([]netlink.Addr, error) { return h.AddrList(link, netlink.FAMILY_V4) })
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}
	if slices.ContainsFunc(have, func(other netlink.Addr) bool { return toAddr(other.IP) == a }) {
		return nil
	}
	bits := a.BitLen()
	for p := range ranges {
		if p.Contains(a) {
			bits = min(bits, p.Bits())
		}
	}
	if err := h.AddrReplace(link, &netlink.Addr{IPNet: toIPNet(netip.PrefixFrom(a, bits)), Flags: unix.IFA_F_NOPREFIXROUTE}); err != nil {
		return fmt.Errorf("add address %s: %w", a, err)
	}
	return nil
}

// addConnectedRoutes adds routes without a gateway for the IPv4 ranges. The one for the gateway itself
// lets a task add its own routes through it.
func addConnectedRoutes(h *netlink.Handle, link netlink.Link, own []netip.Addr, ranges map[netip.Prefix]int) error {
	if len(own) == 0 || !own[0].Is4() {
		return nil
	}
	all := []netip.Prefix{netip.PrefixFrom(gateway, gateway.BitLen())}
	for p := range ranges {
		if p.Addr().Is4() {
			all = append(all, p)
		}
	}
	for _, to := range all {
		route := &netlink.Route{LinkIndex: link.Attrs().Index, Dst: toIPNet(to), Src: own[0].AsSlice(), Scope: netlink.SCOPE_LINK,
			Protocol: unix.RTPROT_KERNEL, Priority: connectedMetric}
		if err := h.RouteReplace(route); err != nil {
			return fmt.Errorf("add route to %s: %w", to, err)
		}
	}
	return nil
}
