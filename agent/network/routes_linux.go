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
