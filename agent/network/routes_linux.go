package network

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Routes returns the destinations of the host's routes, except default and link-local routes.
func Routes() ([]netip.Prefix, error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("read routes: %w", err)
	}
	defer h.Close()
	routes, err := retryDump(func() ([]netlink.Route, error) { return h.RouteList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("read routes: %w", err)
	}
	var all []netip.Prefix
	for _, route := range routes {
		if route.Dst == nil {
			continue
		}
		address, ok := netip.AddrFromSlice(route.Dst.IP)
		bits, _ := route.Dst.Mask.Size()
		if p := netip.PrefixFrom(address.Unmap(), bits); ok && p.IsValid() && bits > 0 && !address.IsLinkLocalUnicast() && !slices.Contains(all, p) {
			all = append(all, p)
		}
	}
	return all, nil
}

// restoreRoutesLocked adds the routes to allocations that another program removed.
func (n *Networks) restoreRoutesLocked(links []netlink.Link) error {
	routes, err := Routes()
	if err != nil {
		return err
	}
	for id, r := range n.records {
		for _, a := range r.Addresses {
			if slices.Contains(routes, netip.PrefixFrom(a, a.BitLen())) {
				continue
			}
			name := linkName(n.config.Prefix, id)
			if i := slices.IndexFunc(links, func(l netlink.Link) bool { return l.Attrs().Name == name }); i >= 0 {
				if err := n.handle.RouteReplace(allocRoute(links[i], a)); err != nil {
					return fmt.Errorf("restore the route to %s: %w", a, err)
				}
			}
		}
	}
	return nil
}

// allocRoute returns the host's route to an address of an allocation.
func allocRoute(veth netlink.Link, to netip.Addr) *netlink.Route {
	return &netlink.Route{LinkIndex: veth.Attrs().Index, Scope: netlink.SCOPE_LINK, Dst: hostIPNet(to)}
}
