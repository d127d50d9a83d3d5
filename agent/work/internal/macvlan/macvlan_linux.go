package macvlan

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"strconv"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/neighbor"
	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
)

// An address is free if no host claims it after any of these probes.
const probes, probeTimeout = 3, 100 * time.Millisecond

// firstTable is the routing table of the first LAN.
const firstTable = 4200

// The priorities of the rules. They are just before the main table's, so that those of a VPN come first.
const (
	fromCluster = 32700 + iota
	fromLAN
	toLAN
	toCluster
	toAnywhere
)

// readyAlias marks an interface that is set up completely.
const readyAlias = "macvlan"

func interfaceName(i int) string { return "eth" + strconv.Itoa(i+1) }

// Attach adds the interfaces that the namespace lacks. own is its IPv4 address in the cluster. The error
// can be an *InUseError.
func Attach(namespace string, own netip.Addr, all []cluster.Macvlan) error {
	for i, m := range all {
		if err := attach(namespace, own, i, m); err != nil {
			return fmt.Errorf("add the macvlan interface on %s: %w", m.Parent, err)
		}
	}
	return nil
}

func attach(namespace string, own netip.Addr, i int, m cluster.Macvlan) error {
	name, ready := interfaceName(i), false
	err := network.InNamespace(namespace, func() error {
		link, err := netlink.LinkByName(name)
		if ready = err == nil && link.Attrs().Alias == readyAlias; ready {
			return nil
		}
		return removeLink(name)
	})
	if err != nil || ready {
		return err
	}
	if err := createLink(namespace, name, m.Parent); err != nil {
		return err
	}
	return network.InNamespace(namespace, func() error {
		if err := configure(name, own, firstTable+i, m); err != nil {
			return errors.Join(err, removeLink(name))
		}
		return nil
	})
}

// createLink creates the interface with a random MAC address. An earlier allocation may still have the
// final one, and would not answer a probe from it.
func createLink(namespace, name, parent string) error {
	lower, err := netlink.LinkByName(parent)
	if err != nil {
		return err
	}
	file, err := os.Open(namespace)
	if err != nil {
		return err
	}
	defer file.Close()
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.ParentIndex, attrs.Namespace = name, lower.Attrs().Index, netlink.NsFd(file.Fd())
	switch err := netlink.LinkAdd(&netlink.Macvlan{LinkAttrs: attrs, Mode: netlink.MACVLAN_MODE_BRIDGE}); {
	case errors.Is(err, unix.EOPNOTSUPP):
		return fmt.Errorf("%w: the kernel needs the module macvlan", err)
	case errors.Is(err, unix.EBUSY):
		return fmt.Errorf("%w: if the interface is a port of a bridge or bond, use that as the parent", err)
	default:
		return err
	}
}

// configure must run in the namespace.
func configure(name string, own netip.Addr, table int, m cluster.Macvlan) error {
	link, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	// The LAN's router advertisements would compete with the cluster's default route.
	if err := os.WriteFile("/proc/sys/net/ipv6/conf/"+name+"/disable_ipv6", []byte("1"), 0o644); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := netlink.LinkSetUp(link); err != nil {
		return err
	}
	socket, err := openARP(link.Attrs().Index)
	if err != nil {
		return err
	}
	defer socket.Close()
	address := m.Prefix().Addr()
	if err := probe(socket, address, [6]byte(link.Attrs().HardwareAddr)); err != nil {
		return err
	}
	if err := netlink.LinkSetHardwareAddr(link, m.MAC()); err != nil {
		return fmt.Errorf("set the MAC address %s: %w", m.MAC(), err)
	}
	if err := netlink.AddrAdd(link, &netlink.Addr{IPNet: ipNet(m.Prefix()), Flags: unix.IFA_F_NOPREFIXROUTE}); err != nil {
		return fmt.Errorf("add address %s: %w", address, err)
	}
	if err := addRoutes(link.Attrs().Index, table, m); err != nil {
		return err
	}
	if err := addRules(own, table, m.Prefix()); err != nil {
		return err
	}
	if _, err := socket.Write(neighbor.AnnounceFrame(address, [6]byte(m.MAC()))); err != nil {
		return fmt.Errorf("announce address %s: %w", address, err)
	}
	return netlink.LinkSetAlias(link, readyAlias)
}

func openARP(index int) (*os.File, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open a packet socket: %w", err)
	}
	protocol := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, neighbor.EtherARP))
	if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: protocol, Ifindex: index}); err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("bind a packet socket: %w", err)
	}
	return os.NewFile(uintptr(fd), "arp"), nil
}

// probe returns an *InUseError if a host claims the address.
func probe(socket *os.File, address netip.Addr, own [6]byte) error {
	frame := make([]byte, 128)
	for range probes {
		_, err := socket.Write(neighbor.ProbeFrame(address, own, [6]byte{}))
		if err == nil {
			err = socket.SetReadDeadline(time.Now().Add(probeTimeout))
		}
		for n := 0; err == nil; {
			n, err = socket.Read(frame)
			if holder := neighbor.ParseClaim(frame[:n], address); holder != [6]byte{} {
				return &InUseError{address, holder[:]}
			}
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return fmt.Errorf("probe address %s: %w", address, err)
		}
	}
	return nil
}

func addRoutes(link, table int, m cluster.Macvlan) error {
	source := m.Prefix().Addr().AsSlice()
	var routes []*netlink.Route
	for _, to := range []netip.Prefix{m.Prefix().Masked(), netip.MustParsePrefix("224.0.0.0/4"), netip.MustParsePrefix("255.255.255.255/32")} {
		routes = append(routes, &netlink.Route{LinkIndex: link, Table: table, Dst: ipNet(to), Src: source, Scope: netlink.SCOPE_LINK})
	}
	if gateway, err := netip.ParseAddr(m.Gateway); err == nil {
		routes = append(routes, &netlink.Route{LinkIndex: link, Table: table, Dst: ipNet(netip.PrefixFrom(netip.IPv4Unspecified(), 0)), Src: source,
			Gw: gateway.AsSlice(), Flags: int(netlink.FLAG_ONLINK)})
	}
	for _, route := range routes {
		if err := netlink.RouteReplace(route); err != nil {
			return fmt.Errorf("add route to %s: %w", route.Dst, err)
		}
	}
	return nil
}

func addRules(own netip.Addr, table int, lan netip.Prefix) error {
	newRule := func(priority, table int, edit func(*netlink.Rule)) *netlink.Rule {
		r := netlink.NewRule()
		r.Family, r.Priority, r.Table = netlink.FAMILY_V4, priority, table
		edit(r)
		return r
	}
	for _, r := range []*netlink.Rule{
		newRule(fromCluster, unix.RT_TABLE_MAIN, func(r *netlink.Rule) { r.Src = ipNet(netip.PrefixFrom(own, 32)) }),
		newRule(fromLAN, table, func(r *netlink.Rule) { r.Src = ipNet(netip.PrefixFrom(lan.Addr(), 32)) }),
		newRule(toLAN, table, func(r *netlink.Rule) { r.Dst = ipNet(lan.Masked()) }),
		newRule(toCluster, unix.RT_TABLE_MAIN, func(r *netlink.Rule) { r.SuppressPrefixlen = 0 }),
		newRule(toAnywhere, table, func(*netlink.Rule) {}),
	} {
		if err := netlink.RuleAdd(r); err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("add a routing rule: %w", err)
		}
	}
	return nil
}

// Detach removes the interfaces, which the kernel would do only some time after the namespace's last use.
func Detach(namespace string, all []cluster.Macvlan) error {
	return network.InNamespace(namespace, func() (err error) {
		for i := range all {
			err = errors.Join(err, removeLink(interfaceName(i)))
		}
		return err
	})
}

func removeLink(name string) error {
	link, err := netlink.LinkByName(name)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return nil
	}
	if err != nil {
		return err
	}
	return netlink.LinkDel(link)
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), 32)}
}
