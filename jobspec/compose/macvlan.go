// This file translates macvlan networks. Their members also join a named network, through which they
// reach each other by name.

package compose

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/text/hclblock"
)

const macvlanKeys = `name external internal attachable driver driver_opts.parent driver_opts.macvlan_mode
	ipam.config.subnet ipam.config.gateway ipam.config.ip_range ipam.config.aux_addresses`

// isMacvlan reports whether the network is on a LAN. Without a parent, Docker makes a private one too.
func isMacvlan(n types.NetworkConfig) bool {
	return n.Driver == "macvlan" && n.DriverOpts["parent"] != ""
}

// lanPool is an IPv4 entry of a macvlan network's ipam section.
type lanPool struct {
	subnet, dynamic netip.Prefix // dynamic is zero without ip_range
	gateway         netip.Addr
	reserved        []string
}

func lanPools(n types.NetworkConfig) (all []lanPool) {
	for _, c := range n.Ipam.Config {
		subnet, _ := netip.ParsePrefix(c.Subnet)
		if !subnet.Addr().Is4() {
			continue
		}
		dynamic, _ := netip.ParsePrefix(c.IPRange)
		gateway, _ := netip.ParseAddr(c.Gateway)
		all = append(all, lanPool{subnet.Masked(), dynamic.Masked(), cmp.Or(gateway, subnet.Masked().Addr().Next()), slices.Collect(maps.Values(c.AuxiliaryAddresses))})
	}
	return all
}

// canAssign reports whether the address is in ip_range, and neither the subnet's first or last one, nor
// the gateway's, nor in aux_addresses.
func (p lanPool) canAssign(a netip.Addr) bool {
	return p.dynamic.Contains(a) && p.subnet.Contains(a.Prev()) && p.subnet.Contains(a.Next()) && a != p.gateway && !slices.Contains(p.reserved, a.String())
}

func (t *translator) checkMacvlan(key string) {
	n, at := t.Project.Networks[key], []string{"networks", key}
	if n.Ipam.Driver == "default" {
		n.Ipam.Driver = ""
	}
	t.checkKeys(n, macvlanKeys, at)
	if mode := n.DriverOpts["macvlan_mode"]; mode != "" && mode != "bridge" {
		t.warn(append(at, "driver_opts", "macvlan_mode"), "%q has no effect, and the mode is bridge: remove it", mode)
	}
	for _, c := range n.Ipam.Config {
		subnet, badSubnet := netip.ParsePrefix(c.Subnet)
		gateway, _ := netip.ParseAddr(c.Gateway)
		dynamic, _ := netip.ParsePrefix(c.IPRange)
		switch {
		case badSubnet != nil, c.Gateway != "" && !subnet.Contains(gateway), c.IPRange != "" && !subnet.Contains(dynamic.Addr()):
			t.fail(append(at, "ipam"), "subnet %q is invalid, or does not contain its gateway and ip_range: use one such as 192.168.1.0/24", c.Subnet)
		case !subnet.Addr().Is4():
			t.warn(append(at, "ipam"), "subnet %s has no effect: containers get only IPv4 addresses on the LAN", subnet)
		}
	}
}

// assignLANAddresses gives each single replica without an ipv4_address one from ip_range. A service
// keeps its address while it is in the network.
func (t *translator) assignLANAddresses() {
	recorded, assigned := t.Record.LANAddresses, t.result.Record.LANAddresses
	clear(assigned)
	for _, key := range sortedKeys(t.Project.Networks) {
		if !isMacvlan(t.Project.Networks[key]) {
			continue
		}
		pools, holders := lanPools(t.Project.Networks[key]), map[netip.Addr]string{}
		var dynamic []string
		for _, name := range sortedKeys(t.all) {
			s := t.all[name]
			_, isMember := s.Networks[key]
			_, enabled := t.Project.Services[name]
			switch address, _ := netip.ParseAddr(fixedAddress(s, key)); {
			case !isMember, t.hookOwners[name] != "":
			case fixedAddress(s, key) == "":
				dynamic = append(dynamic, name)
			case holders[address] != "" && enabled && t.Project.Services[holders[address]].Name != "":
				t.fail(serviceKey(name, "networks", key, "ipv4_address"), "service %q also has the address %s: change one of them", holders[address], address)
			default:
				holders[address] = name
			}
		}
		take := func(name string, a netip.Addr) bool {
			free := holders[a] == "" && slices.ContainsFunc(pools, func(p lanPool) bool { return p.canAssign(a) })
			if free {
				holders[a], assigned[key+"/"+name] = name, a.String()
			}
			return free
		}
		dynamic = slices.DeleteFunc(dynamic, func(name string) bool {
			a, _ := netip.ParseAddr(recorded[key+"/"+name])
			return take(name, a)
		})
		for _, p := range pools {
			for a := p.dynamic.Addr(); len(dynamic) > 0 && p.dynamic.Contains(a) && p.subnet.Contains(a); a = a.Next() {
				if take(dynamic[0], a) {
					dynamic = dynamic[1:]
				}
			}
		}
	}
}

// macvlan adds the job's interface in a macvlan network.
func (b *jobBuilder) macvlan(network *hclblock.Block, key string) {
	n, s, at := b.Project.Networks[key], b.owner, serviceKey(b.owner.Name, "networks", key)
	fixed, pools := fixedAddress(s, key), lanPools(n)
	address, _ := netip.ParseAddr(cmp.Or(fixed, b.result.Record.LANAddresses[key+"/"+s.Name]))
	i := slices.IndexFunc(pools, func(p lanPool) bool { return p.subnet.Contains(address) })
	replicated := b.count > 1 || b.isGlobal()
	switch {
	case b.oneOff != nil, b.hookOwners[s.Name] != "": // the service's own container has the address
	case replicated && fixed != "":
		b.fail(append(at, "ipv4_address"), "replicas cannot share an address: remove it, or run one replica")
	case replicated:
		b.warn(at, "a service with replicas gets no address on the LAN: run one replica, or use ports")
	case i < 0 && fixed != "":
		b.fail(append(at, "ipv4_address"), "%q is not in an IPv4 subnet of the network: correct it, or the network's ipam section", fixed)
	case i < 0 && slices.ContainsFunc(pools, func(p lanPool) bool { return p.dynamic.IsValid() }):
		b.fail(at, "the network's ip_range has no free address: widen it, or set ipv4_address")
	case i < 0:
		b.warn(at, "the service gets no address on the LAN: set ipv4_address, or an ip_range in the network that the LAN's DHCP server does not use")
	default:
		b.onLAN = true
		m := network.Block("macvlan").Put("parent", n.DriverOpts["parent"]).Put("address", netip.PrefixFrom(address, pools[i].subnet.Bits()).String())
		if !n.Internal {
			m.Put("gateway", pools[i].gateway.String())
		}
		mac := cmp.Or(s.Networks[key], &types.ServiceNetworkConfig{}).MacAddress
		if !slices.ContainsFunc(sortedKeys(s.Networks), func(other string) bool { return other < key && isMacvlan(b.Project.Networks[other]) }) {
			mac = cmp.Or(mac, s.MacAddress)
		}
		m.Set("mac_address", mac)
	}
}
