// This file manages the WireGuard interface and its addresses, routes and routing rules.

package tunnel

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// The priorities of our routing rules, which come before the usual ones.
const (
	mainRulePriority   = 5300 // the main table, without default routes
	tunnelRulePriority = 5301
)

// routeProtocol marks our routes and rules. systemd-networkd deletes those of any other protocol
// when it starts or reconfigures an interface.
const routeProtocol = unix.RTPROT_KERNEL

// maxDefaultRouteBits is the longest prefix that counts as a default route, including the split
// ones that VPNs add. See cluster.IsDefaultRoute.
const maxDefaultRouteBits = 6

// findLink returns the tunnel interface, or nil if it does not exist.
func (t *Tunnel) findLink() (netlink.Link, error) {
	found, err := netlink.LinkByName(t.config.Link)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil, nil
	}
	return found, err
}

// isKernelWireGuard reports whether the interface uses the kernel's WireGuard.
func isKernelWireGuard(link netlink.Link) bool { return link.Type() == "wireguard" }

// createLink creates a kernel WireGuard interface, or else a TUN interface for the userspace
// process.
func (t *Tunnel) createLink() (netlink.Link, error) {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU = t.config.Link, MTU
	err := netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs})
	if err != nil { // missing support is reported with various errors
		flags := netlink.TUNTAP_NO_PI | netlink.TUNTAP_VNET_HDR
		if otherErr := netlink.LinkAdd(&netlink.Tuntap{LinkAttrs: attrs, Mode: netlink.TUNTAP_MODE_TUN, Flags: flags}); otherErr != nil {
			return nil, fmt.Errorf("create interface %s: the kernel has neither WireGuard (%w) nor TUN (%w): load the wireguard or tun module", t.config.Link, err, otherErr)
		}
	}
	made, err := t.findLink()
	if made == nil && err == nil {
		err = fmt.Errorf("create interface %s: it disappeared immediately", t.config.Link)
	}
	return made, err
}

// configureLink sets the interface's MTU and addresses and brings it up.
func (t *Tunnel) configureLink(link netlink.Link, own cluster.AddressRange) error {
	if link.Attrs().MTU != MTU {
		if err := netlink.LinkSetMTU(link, MTU); err != nil {
			return fmt.Errorf("set MTU of %s: %w", t.config.Link, err)
		}
	}
	if link.Attrs().Flags&net.FlagUp == 0 {
		if err := netlink.LinkSetUp(link); err != nil {
			return fmt.Errorf("bring up interface %s: %w", t.config.Link, err)
		}
	}
	have, err := netlink.AddrList(link, netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("read addresses of %s: %w", t.config.Link, err)
	}
	var want []netip.Prefix
	for _, p := range own.Prefixes() {
		want = append(want, netip.PrefixFrom(firstAddr(p), p.Addr().BitLen()))
	}
	for _, a := range have {
		if p := prefixOf(a.IPNet); slices.Contains(want, p) {
			want = slices.DeleteFunc(want, func(w netip.Prefix) bool { return w == p })
		} else if !p.Addr().IsLinkLocalUnicast() {
			if err := netlink.AddrDel(link, &a); err != nil {
				return fmt.Errorf("remove address %s from %s: %w", p, t.config.Link, err)
			}
		}
	}
	for _, p := range want {
		address := &netlink.Addr{IPNet: ipNet(p)}
		if p.Addr().Is6() {
			address.Flags = unix.IFA_F_NODAD
		}
		if err := netlink.AddrAdd(link, address); err != nil {
			return fmt.Errorf("add address %s to %s: %w", p, t.config.Link, err)
		}
	}
	return nil
}

// usableRange returns r without its IPv6 prefix if IPv6 is disabled on the interface.
func (t *Tunnel) usableRange(r cluster.AddressRange) cluster.AddressRange {
	off, err := os.ReadFile("/proc/sys/net/ipv6/conf/" + t.config.Link + "/disable_ipv6")
	if err != nil || strings.TrimSpace(string(off)) != "0" {
		r.IPv6 = netip.Prefix{}
	}
	return r
}

// syncRouting routes the peers' subnets through the tunnel and marks the rest of the range
// unreachable.
func (t *Tunnel) syncRouting(link netlink.Link, within, own cluster.AddressRange, peers []peer, known pathTable) error {
	for _, clusterRange := range within.Prefixes() {
		family := familyOf(clusterRange)
		source := own.IPv4
		if family == netlink.FAMILY_V6 {
			source = own.IPv6
		}
		want := map[netip.Prefix]netlink.Route{clusterRange: {Table: t.tableNumber(), Dst: ipNet(clusterRange), Type: unix.RTN_UNREACHABLE, Priority: 1 << 20}}
		for _, p := range peers {
			for _, prefix := range p.subnet.Prefixes() {
				if familyOf(prefix) != family {
					continue
				}
				route := netlink.Route{Table: t.tableNumber(), Dst: ipNet(prefix), LinkIndex: link.Attrs().Index, Src: firstAddr(source).AsSlice(), Scope: netlink.SCOPE_LINK}
				if mtu := known[p.key].mtu; mtu < MTU {
					route.MTU, route.MTULock = mtu, true // older kernels apply only a locked MTU to forwarded packets
				}
				want[prefix] = route
			}
		}
		ranges := []netip.Prefix{clusterRange}
		if services := t.config.Services; services.IsValid() && familyOf(services) == family {
			want[services] = netlink.Route{Table: t.tableNumber(), Dst: ipNet(services), LinkIndex: link.Attrs().Index, Scope: netlink.SCOPE_LINK}
			ranges = append(ranges, services)
		}
		if err := t.syncRoutes(family, t.tableNumber(), want); err != nil {
			return err
		}
		for _, to := range ranges {
			if err := t.ensureRules(family, to); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *Tunnel) tableNumber() int { return int(t.config.Port) }

// syncRoutes makes a routing table contain exactly the wanted routes.
func (t *Tunnel) syncRoutes(family, table int, want map[netip.Prefix]netlink.Route) error {
	have, err := netlink.RouteListFiltered(family, &netlink.Route{Table: table}, netlink.RT_FILTER_TABLE)
	if err != nil {
		return fmt.Errorf("read tunnel routes: %w", err)
	}
	for _, r := range have {
		if r.Dst == nil {
			continue
		}
		p := prefixOf(r.Dst)
		w, wanted := want[p]
		if wanted && (w.Type == unix.RTN_UNREACHABLE) == (r.Type == unix.RTN_UNREACHABLE) && (w.LinkIndex == 0 || w.LinkIndex == r.LinkIndex && w.Src.Equal(r.Src)) {
			if w.MTU == r.MTU && r.Protocol == routeProtocol { // otherwise it is replaced atomically below
				delete(want, p)
			}
		} else if err := netlink.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("remove route to %s: %w", p, err)
		}
	}
	for p, r := range want {
		r.Protocol = routeProtocol
		if err := netlink.RouteReplace(&r); err != nil {
			return fmt.Errorf("add route to %s via %s: %w", p, t.config.Link, err)
		}
	}
	return nil
}

// routedMTUs returns the MTU of each tunnel route that has a lowered one.
func (t *Tunnel) routedMTUs() (map[netip.Prefix]int, error) {
	have, err := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Table: t.tableNumber()}, netlink.RT_FILTER_TABLE)
	if err != nil {
		return nil, fmt.Errorf("read tunnel routes: %w", err)
	}
	all := map[netip.Prefix]int{}
	for _, r := range have {
		if MinMTU <= r.MTU && r.MTU < MTU {
			all[prefixOf(r.Dst)] = r.MTU
		}
	}
	return all, nil
}

// routingRules returns the policy routing rules for a range.
func (t *Tunnel) routingRules(family int, to netip.Prefix) []*netlink.Rule {
	mainRule, tunnel := netlink.NewRule(), netlink.NewRule()
	mainRule.Family, mainRule.Priority, mainRule.Table, mainRule.SuppressPrefixlen, mainRule.Dst = family, mainRulePriority, unix.RT_TABLE_MAIN, maxDefaultRouteBits, ipNet(to)
	tunnel.Family, tunnel.Priority, tunnel.Table, tunnel.Dst = family, tunnelRulePriority, t.tableNumber(), ipNet(to)
	mainRule.Protocol, tunnel.Protocol = routeProtocol, routeProtocol
	return []*netlink.Rule{mainRule, tunnel}
}

func (t *Tunnel) ensureRules(family int, to netip.Prefix) error {
	have, err := netlink.RuleList(family)
	if err != nil {
		return fmt.Errorf("read routing rules: %w", err)
	}
	for _, want := range t.routingRules(family, to) {
		i := slices.IndexFunc(have, func(r netlink.Rule) bool { return sameRule(r, *want) })
		if i >= 0 && have[i].Protocol == routeProtocol {
			continue
		}
		err := netlink.RuleAdd(want)
		if err == nil && i >= 0 { // an older release added it without the protocol
			err = netlink.RuleDel(&have[i])
		}
		if err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("add routing rule for %s: %w", to, err)
		}
	}
	return nil
}

func sameRule(a, b netlink.Rule) bool {
	return a.Priority == b.Priority && a.Table == b.Table && a.Dst != nil && b.Dst != nil && prefixOf(a.Dst) == prefixOf(b.Dst)
}

// overlappingRoutes returns the host's other networks in a routing table that overlap the cluster's
// range. RT_TABLE_UNSPEC means all tables but the tunnel's.
func (t *Tunnel) overlappingRoutes(table int, subnet cluster.Subnet) (all []netip.Prefix, err error) {
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Table: table}, netlink.RT_FILTER_TABLE)
	if err != nil {
		return nil, fmt.Errorf("read routes: %w", err)
	}
	for _, r := range routes {
		if r.Dst == nil || r.Table == t.tableNumber() || r.Table != unix.RT_TABLE_MAIN && r.Type != unix.RTN_UNICAST {
			continue
		}
		p := prefixOf(r.Dst)
		ours := p.Bits() > 0 && slices.ContainsFunc(subnet.Prefixes(), func(own netip.Prefix) bool { return own.Bits() <= p.Bits() && own.Contains(p.Addr()) })
		if !cluster.IsDefaultRoute(p) && !ours && slices.ContainsFunc(subnet.Range.Prefixes(), p.Overlaps) && !slices.Contains(all, p) {
			all = append(all, p)
		}
	}
	return all, nil
}

// Remove removes the tunnel's interface, routes and rules, including those of a previous agent. The
// key is kept. Missing resources are not an error.
func (t *Tunnel) Remove() error {
	err := t.removeRouting(t.tableNumber())
	if before := loadTableNumber(t.config.Dir); before != 0 && before != t.tableNumber() {
		err = errors.Join(err, t.removeRouting(before))
	}
	link, otherErr := t.findLink()
	if link != nil {
		otherErr = netlink.LinkDel(link) // this also stops the userspace process
	}
	if err := errors.Join(err, otherErr, t.removeGuard()); err != nil {
		return fmt.Errorf("remove the tunnel: %w", err)
	}
	return removeTableNumber(t.config.Dir) // another agent on this host may reuse the number
}

// removeOldTable removes the routing table of a previous agent that used a different port, because
// it would shadow the current one.
func (t *Tunnel) removeOldTable() error {
	before := loadTableNumber(t.config.Dir)
	if before == t.tableNumber() {
		return nil
	}
	if before != 0 {
		if err := t.removeRouting(before); err != nil {
			return fmt.Errorf("clean up the old routing table: %w", err)
		}
	}
	if err := saveTableNumber(t.config.Dir, t.tableNumber()); err != nil && t.warnedTable != t.tableNumber() { // routing works without it; it only matters if the port changes
		t.config.Log.Warn("cannot save the routing table number; if the tunnel port changes first, other nodes may be unreachable until this node restarts", "err", err)
		t.warnedTable = t.tableNumber()
	}
	return nil
}

// removeRouting removes the routes of a table and the rules that refer to it.
func (t *Tunnel) removeRouting(table int) error {
	var all []error
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		have, err := netlink.RuleList(family)
		all = append(all, err)
		for _, r := range have {
			if r.Priority == tunnelRulePriority && r.Table == table {
				first := slices.IndexFunc(have, func(o netlink.Rule) bool {
					return o.Priority == mainRulePriority && o.Dst != nil && r.Dst != nil && prefixOf(o.Dst) == prefixOf(r.Dst)
				})
				others := slices.ContainsFunc(have, func(o netlink.Rule) bool { // another agent on this host
					return o.Priority == tunnelRulePriority && o.Table != r.Table && o.Dst != nil && r.Dst != nil && prefixOf(o.Dst) == prefixOf(r.Dst)
				})
				if first >= 0 && !others {
					all = append(all, netlink.RuleDel(&have[first]))
				}
				all = append(all, netlink.RuleDel(&r))
			}
		}
		all = append(all, t.syncRoutes(family, table, nil))
	}
	return errors.Join(all...)
}

func familyOf(p netip.Prefix) int {
	if p.Addr().Is4() {
		return netlink.FAMILY_V4
	}
	return netlink.FAMILY_V6
}

func prefixOf(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.Prefix{}
	}
	address, _ := netip.AddrFromSlice(n.IP)
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(address.Unmap(), bits)
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}
