// This file sets up the veth pair, addresses and routes of an allocation.

package network

import (
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// gateway6 is the node's IPv6 address as seen from an allocation. It is the same on every veth.
var gateway6 = netip.MustParseAddr("fe80::1")

// errWrongPeer means that a host veth does not lead to the expected namespace.
var errWrongPeer = errors.New("the interface has an unexpected peer")

// linkName returns the name of an allocation's host veth: the prefix and as much of the ID as fits.
func linkName(prefix string, id cluster.ID) string {
	return prefix + hex.EncodeToString(id[:])[:min(12, unix.IFNAMSIZ-1-len(prefix))]
}

// setupVeth creates or completes the veth pair between the host and an allocation's namespace.
// routeMTUs has the ranges that lead to other allocations, each with its MTU or 0.
func setupVeth(h *netlink.Handle, name, namespace string, r networkRecord, routeMTUs map[netip.Prefix]int) error {
	err := trySetupVeth(h, name, namespace, r, routeMTUs)
	if errors.Is(err, errWrongPeer) || errors.Is(err, unix.ENODEV) { // its namespace was replaced or is being destroyed, along with the interface
		if err := removeLink(h, name); err != nil {
			return err
		}
		err = trySetupVeth(h, name, namespace, r, routeMTUs)
	}
	return err
}

func trySetupVeth(h *netlink.Handle, name, namespace string, r networkRecord, routeMTUs map[netip.Prefix]int) error {
	link, err := h.LinkByName(name)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		link, err = createVeth(h, name, namespace, r.MAC)
	}
	if err != nil {
		return fmt.Errorf("create interface %s: %w", name, err)
	}
	if link.Attrs().Alias != r.Alloc.String() {
		if err := h.LinkSetAlias(link, r.Alloc.String()); err != nil {
			return fmt.Errorf("name interface %s: %w", name, err)
		}
	}
	if err := configureHostEnd(h, link, r.Addresses); err != nil {
		return fmt.Errorf("set up interface %s: %w", name, err)
	}
	if err := configureAllocEnd(namespace, link.Attrs(), r.Addresses, r.Membership.fixedAddresses(), routeMTUs); err != nil {
		return fmt.Errorf("set up interface %s in %s: %w", Interface, namespace, err)
	}
	if err := waitLinkUp(h, link); err != nil || !hasIPv6(r.Addresses) {
		return err
	}
	return waitAddrReady(h, link, gateway6)
}

// waitLinkUp waits until the end that was brought up first is operational. It detects the carrier
// with a delay and drops packets until then, which would delay the first connection by a second.
func waitLinkUp(h *netlink.Handle, link netlink.Link) error {
	err := poll(func() (bool, error) {
		l, err := h.LinkByIndex(link.Attrs().Index)
		return err == nil && l.Attrs().OperState == netlink.OperUp, err
	})
	if err != nil {
		return fmt.Errorf("wait for interface %s: %w", link.Attrs().Name, err)
	}
	return nil
}

// waitAddrReady waits until an IPv6 address is reachable from the other end. The kernel activates
// addresses asynchronously.
func waitAddrReady(h *netlink.Handle, link netlink.Link, a netip.Addr) error {
	err := poll(func() (bool, error) {
		routes, err := h.RouteGetWithOptions(a.AsSlice(), &netlink.RouteGetOptions{OifIndex: link.Attrs().Index})
		return err == nil && len(routes) > 0 && routes[0].Type == unix.RTN_LOCAL, nil
	})
	if err != nil {
		return fmt.Errorf("wait for address %s of interface %s: %w", a, link.Attrs().Name, err)
	}
	return nil
}

// poll calls f until it reports true, for up to about a second. A timeout is not an error: it only
// delays early connections.
func poll(f func() (bool, error)) error {
	for wait := 50 * time.Microsecond; wait < time.Second/2; wait *= 2 {
		if done, err := f(); done || err != nil {
			return err
		}
		time.Sleep(wait)
	}
	return nil
}

func createVeth(h *netlink.Handle, name, namespace, mac string) (netlink.Link, error) {
	nsFile, err := os.Open(namespace)
	if err != nil {
		return nil, err
	}
	defer nsFile.Close()
	pair := &netlink.Veth{LinkAttrs: netlink.NewLinkAttrs(), PeerName: Interface, PeerNamespace: netlink.NsFd(nsFile.Fd())}
	pair.Name = name
	if mac != "" {
		if pair.PeerHardwareAddr, err = net.ParseMAC(mac); err != nil {
			return nil, fmt.Errorf(`option "mac_address": %w`, err)
		}
	}
	if err := h.LinkAdd(pair); err != nil {
		return nil, err
	}
	return h.LinkByName(name)
}

// applyVethSysctls sets the sysctls of a host veth and reports whether any had to be changed.
func applyVethSysctls(name string) (changed bool, err error) {
	settings := []sysctl{
		{Path: "ipv4/conf/" + name + "/forwarding", After: "1"},
		{Path: "ipv4/conf/" + name + "/rp_filter", After: "1"}, // prevent source address spoofing
		{Path: "ipv6/conf/" + name + "/accept_ra", After: "0"}, // an allocation must not become the host's router
	}
	if readSysctl(ipv6ForwardAll) != "1" {
		settings = append(settings, sysctl{Path: "ipv6/conf/" + name + "/force_forwarding", After: "1"}) // older kernels forward on all interfaces or none
	}
	for _, s := range settings {
		if readSysctl(s.Path) == s.After {
			continue
		}
		if err := writeSysctl(s.Path, s.After); !errors.Is(err, os.ErrNotExist) {
			if changed = true; err != nil {
				return true, err
			}
		}
	}
	return changed, nil
}

// configureHostEnd sets up the host's end of a veth pair and routes the addresses to it.
func configureHostEnd(h *netlink.Handle, link netlink.Link, to []netip.Addr) error {
	if _, err := applyVethSysctls(link.Attrs().Name); err != nil {
		return err
	}
	if err := addAddress(h, link, gateway, 32, netlink.SCOPE_LINK); err != nil {
		return err
	}
	if hasIPv6(to) {
		if err := addAddress(h, link, gateway6, 64, netlink.SCOPE_LINK); err != nil {
			return err
		}
	}
	if err := h.LinkSetUp(link); err != nil {
		return err
	}
	for _, a := range to {
		if err := h.RouteReplace(allocRoute(link, a)); err != nil {
			return fmt.Errorf("add route to %s: %w", a, err)
		}
	}
	return nil
}

// configureAllocEnd sets up the allocation's end of a veth pair.
func configureAllocEnd(namespace string, outer *netlink.LinkAttrs, own, fixed []netip.Addr, routeMTUs map[netip.Prefix]int) error {
	h, err := netlinkHandleAt(namespace)
	if err != nil {
		return err
	}
	defer h.Close()
	if err := loopbackUp(h); err != nil {
		return err
	}
	link, err := h.LinkByName(Interface)
	if errors.As(err, &netlink.LinkNotFoundError{}) || err == nil && (link.Attrs().ParentIndex != outer.Index || outer.ParentIndex != link.Attrs().Index) {
		return errWrongPeer
	}
	if err != nil {
		return err
	}
	for _, a := range slices.Concat(own, fixed) {
		if err := addAllocAddress(h, link, a, routeMTUs); err != nil {
			return err
		}
	}
	if err := h.LinkSetUp(link); err != nil {
		return err
	}
	for _, a := range own {
		nextHop, all := gateway, netip.PrefixFrom(netip.IPv4Unspecified(), 0)
		if a.Is6() {
			nextHop, all = gateway6, netip.PrefixFrom(netip.IPv6Unspecified(), 0)
		}
		route := &netlink.Route{LinkIndex: link.Attrs().Index, Gw: nextHop.AsSlice(), Flags: int(netlink.FLAG_ONLINK), Dst: toIPNet(all), Src: a.AsSlice()}
		if err := h.RouteReplace(route); err != nil {
			return fmt.Errorf("add route via %s: %w", nextHop, err)
		}
		for to, mtu := range routeMTUs {
			if to.Addr().Is6() != a.Is6() {
				continue
			}
			route.Dst, route.MTU = toIPNet(to), mtu
			if err := h.RouteReplace(route); err != nil {
				return fmt.Errorf("add route to %s: %w", to, err)
			}
		}
		if a.Is6() {
			if err := waitAddrReady(h, link, a); err != nil {
				return err
			}
		}
	}
	return addConnectedRoutes(h, link, own, routeMTUs)
}

// netlinkHandleAt opens a netlink handle in another namespace.
func netlinkHandleAt(namespace string) (*netlink.Handle, error) {
	file, err := os.Open(namespace)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return netlink.NewHandleAt(netns.NsHandle(file.Fd()), unix.NETLINK_ROUTE)
}

func loopbackUp(h *netlink.Handle) error {
	lo, err := h.LinkByName("lo")
	if err != nil {
		return err
	}
	if lo.Attrs().Flags&net.FlagUp != 0 {
		return nil
	}
	return h.LinkSetUp(lo)
}

// addAddress adds an address that is usable immediately, without duplicate address detection.
func addAddress(h *netlink.Handle, link netlink.Link, a netip.Addr, bits int, scope netlink.Scope) error {
	full := &netlink.Addr{IPNet: toIPNet(netip.PrefixFrom(a, bits)), Scope: int(scope)}
	if a.Is6() {
		full.Flags = unix.IFA_F_NODAD
	}
	if err := h.AddrReplace(link, full); err != nil {
		return fmt.Errorf("add address %s: %w", a, err)
	}
	return nil
}

// removeLink removes a veth pair. A missing interface is not an error.
func removeLink(h *netlink.Handle, name string) error {
	link, err := h.LinkByName(name)
	if err == nil {
		err = h.LinkDel(link)
	}
	if err != nil && !errors.As(err, &netlink.LinkNotFoundError{}) && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("remove interface %s: %w", name, err)
	}
	return nil
}

func toIPNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

func hostIPNet(a netip.Addr) *net.IPNet { return toIPNet(netip.PrefixFrom(a, a.BitLen())) }

func hasIPv6(all []netip.Addr) bool { return slices.ContainsFunc(all, netip.Addr.Is6) }

// writeSysctl sets a sysctl in the calling thread's network namespace. It succeeds without write
// access if the value is already set.
func writeSysctl(path, value string) error {
	err := os.WriteFile("/proc/sys/net/"+path, []byte(value), 0o644)
	switch {
	case err != nil && readSysctl(path) == value:
		return nil
	case errors.Is(err, unix.EROFS), errors.Is(err, os.ErrPermission):
		return fmt.Errorf("%w: the agent needs write access to /proc/sys/net: run it outside a container and without systemd's ProtectKernelTunables", err)
	}
	return err
}

// readSysctl returns the value of a sysctl, or "" if it does not exist.
func readSysctl(path string) string {
	text, _ := os.ReadFile("/proc/sys/net/" + path)
	return strings.TrimSpace(string(text))
}
