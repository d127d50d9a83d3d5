// This file translates the fixed addresses of services, and the subnets that they belong to.

package compose

import (
	"net/netip"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/text/hclblock"
)

// isPrivate reports whether Docker would create the network inside the host or the swarm.
func isPrivate(n types.NetworkConfig) bool {
	return n.Driver == "" || n.Driver == "bridge" || n.Driver == "overlay"
}

// fixedAddress returns the service's ipv4_address in a network, or "".
func fixedAddress(s types.ServiceConfig, key string) string {
	if settings := s.Networks[key]; settings != nil {
		return settings.Ipv4Address
	}
	return ""
}

// subnet returns the IPv4 subnet of a private network in which a service has a fixed address. Other
// networks have none, because nothing would be in it.
func (t *translator) subnet(key string) netip.Prefix {
	n := t.Project.Networks[key]
	for _, name := range sortedKeys(t.all) {
		address, err := netip.ParseAddr(fixedAddress(t.all[name], key))
		if err != nil || !address.Is4() || !isPrivate(n) {
			continue
		}
		if subnet := poolOf(n, address); subnet.IsValid() {
			return subnet
		}
	}
	return netip.Prefix{}
}

// poolOf returns the subnet in the network's ipam section that contains the address, if there is one.
func poolOf(n types.NetworkConfig, address netip.Addr) netip.Prefix {
	for _, pool := range n.Ipam.Config {
		if subnet, err := netip.ParsePrefix(pool.Subnet); err == nil && subnet.Contains(address) {
			return subnet.Masked()
		}
	}
	return netip.Prefix{}
}

// addresses sets the subnet and the fixed address in the job's attach block for a network.
func (b *jobBuilder) addresses(attach *hclblock.Block, key string) {
	n, subnet := b.Project.Networks[key], b.subnet(key)
	text, at := fixedAddress(b.owner, key), serviceKey(b.owner.Name, "networks", key, "ipv4_address")
	address, err := netip.ParseAddr(text)
	switch {
	case text == "", b.oneOff != nil: // the service's own container has the address
	case !isPrivate(n):
		b.warn(at, "has no effect in a network with the driver %q: use the service's name", n.Driver)
	case err != nil || !address.Is4() || !address.IsGlobalUnicast():
		b.fail(at, "%q is not an IPv4 address that a container can have: use one in the network's subnet", text)
	case len(n.Ipam.Config) > 0 && !poolOf(n, address).IsValid():
		b.fail(at, "%s is not in a subnet of the network: correct it, or the network's ipam section", text)
	case b.count > 1 || b.isGlobal():
		b.fail(at, "replicas cannot share an address: remove it, or run one replica")
	default:
		if n.External {
			b.warn(at, "only the network's other containers can reach this address: to be on the LAN, replace external with driver: macvlan, its parent and its subnet")
		}
		attach.Put("ipv4_address", address.String())
		subnet = poolOf(n, address)
	}
	if subnet.IsValid() {
		attach.Put("subnet", subnet.String())
	}
}

// checkAddresses reports a network's clashing addresses, and what its ipam section does not do.
func (t *translator) checkAddresses(key string) {
	holders := map[string]string{}
	var dynamic []string
	for _, name := range sortedKeys(t.Project.Services) {
		s := t.Project.Services[name]
		_, isMember := s.Networks[key]
		switch address := fixedAddress(s, key); {
		case !isMember, t.hookOwners[name] != "":
		case address == "":
			dynamic = append(dynamic, name)
		case holders[address] != "" && isPrivate(t.Project.Networks[key]):
			t.fail(serviceKey(name, "networks", key, "ipv4_address"), "service %q also has the address %s: change one of them", holders[address], address)
		default:
			holders[address] = name
		}
	}
	hasSubnet := slices.ContainsFunc(t.Project.Networks[key].Ipam.Config, func(pool *types.IPAMPool) bool { return pool.Subnet != "" })
	at := []string{"networks", key, "ipam"}
	switch subnet := t.subnet(key); {
	case hasSubnet && !subnet.IsValid():
		t.warn(at, "has no effect without an ipv4_address, because the cluster assigns the other addresses: use the services' names")
	case subnet.IsValid() && len(dynamic) > 0:
		t.warn(at, "services without an ipv4_address, such as %q, connect from outside %s: give them one if another service admits only that subnet", dynamic[0], subnet)
	}
}
