package fingerprint

import (
	"cmp"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/internal/hostaddr"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// interfaceAddr is an IP address of one of the host's network interfaces.
type interfaceAddr struct {
	device  string
	address netip.Addr
}

// interfaceAddrs returns the addresses of the interfaces that are up, in order, except link-local
// ones. nil means all interfaces of the host.
func interfaceAddrs(interfaces []net.Interface) []interfaceAddr {
	var all []interfaceAddr
	if interfaces == nil {
		interfaces, _ = net.Interfaces()
	}
	prefixes, _ := hostaddr.ByInterface()
	for _, one := range interfaces {
		for _, prefix := range prefixes[one.Index] {
			if one.Flags&net.FlagUp != 0 && !prefix.Addr().IsLinkLocalUnicast() {
				all = append(all, interfaceAddr{one.Name, prefix.Addr()})
			}
		}
	}
	return all
}

// mostPublicAddr returns the first address with the widest reachability, or "" if there is none.
func mostPublicAddr(addrs []interfaceAddr) string {
	best, reach := "", cluster.Exposure("")
	for _, addr := range addrs {
		if text := addr.address.String(); reach.Wider(cluster.ExposureOf(text)) != reach {
			best, reach = text, cluster.ExposureOf(text)
		}
	}
	return best
}

// addressList returns the value of cluster.AttributeAddresses. It omits the tunnel, which comes and
// goes with allocations.
func addressList(addrs []interfaceAddr) string {
	const maxAddresses = 64
	var all []netip.Addr
	for _, addr := range addrs {
		if !addr.address.IsLoopback() && !strings.HasPrefix(addr.device, "clt") {
			all = append(all, addr.address)
		}
	}
	lists.Sort(all, netip.Addr.Compare)
	var texts []string
	for _, address := range all[:min(len(all), maxAddresses)] {
		texts = append(texts, address.String())
	}
	return strings.Join(texts, ",")
}

// interfaceList returns the value of cluster.AttributeInterfaces. It omits the interfaces of containers,
// which come and go. nil means all interfaces of the host.
func interfaceList(interfaces []net.Interface) string {
	const maxInterfaces, allocNameLength = 64, 15
	if interfaces == nil {
		interfaces, _ = net.Interfaces()
	}
	var names []string
	for _, one := range interfaces {
		ofContainer := strings.HasPrefix(one.Name, "veth") || strings.HasPrefix(one.Name, "cl") && len(one.Name) == allocNameLength
		if one.Flags&net.FlagUp != 0 && len(one.HardwareAddr) == 6 && !ofContainer {
			names = append(names, one.Name)
		}
	}
	return strings.Join(slices.Sorted(slices.Values(names[:min(len(names), maxInterfaces)])), ",")
}

// hostNetworks resolves the configured host networks to addresses. It omits networks in which the
// host currently has no address.
func hostNetworks(configured []cluster.HostNetwork, addrs []interfaceAddr) []cluster.NodeNetwork {
	addrs = slices.Clone(addrs)
	lists.SortStable(addrs, func(a, b interfaceAddr) int { return cmp.Compare(a.address.BitLen(), b.address.BitLen()) })
	var all []cluster.NodeNetwork
	for _, network := range configured {
		within, err := netip.ParsePrefix(network.CIDR)
		at := slices.IndexFunc(addrs, func(addr interfaceAddr) bool {
			return (network.Interface == "" || addr.device == network.Interface) && (network.CIDR == "" || err == nil && within.Contains(addr.address))
		})
		if at < 0 {
			continue
		}
		family := "ipv4"
		if addrs[at].address.Is6() {
			family = "ipv6"
		}
		all = append(all, cluster.NodeNetwork{Mode: "host", Device: addrs[at].device, Addresses: []cluster.NodeAddress{{Family: family, Alias: network.Name,
			Address: addrs[at].address.String(), ReservedPorts: network.ReservedPorts, CIDR: network.CIDR}}})
	}
	return all
}

// WarnMissingHostNetworks logs the configured host networks in which the host has no address.
func WarnMissingHostNetworks(log *slog.Logger, configured []cluster.HostNetwork) {
	addrs := interfaceAddrs(nil)
	names := make([]string, len(addrs))
	for i, addr := range addrs {
		names[i] = addr.device + " " + addr.address.String()
	}
	for _, network := range configured {
		if len(hostNetworks([]cluster.HostNetwork{network}, addrs)) == 0 {
			log.Warn("this host has no address in a host network; jobs that use the network are placed on other nodes until it has one", "option", "client.host_network."+network.Name,
				"why", "the host's addresses are "+strings.Join(names, ", "))
		}
	}
}
