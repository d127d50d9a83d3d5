// This file validates the attach blocks, which join named networks.

package cluster

import (
	"net/netip"
	"slices"
	"strings"
)

// Limits of attach blocks. Each allocation gossips its networks and aliases to all nodes.
const (
	maxAttachments = 64
	maxAliases     = 256 // in all of a group's networks
	maxNetworkName = 128
)

// attachments checks the named networks of a group.
func (v *validator) attachments(at Path, g *TaskGroup) {
	const onlyFirst = "attach is only allowed in the group's first network block: move it there"
	for i := range g.Tasks {
		for k, n := range g.Tasks[i].Resources.Networks {
			v.check(len(n.Attachments) == 0, at.Label("task", g.Tasks[i].Name).Field("resources").Index("network", k), onlyFirst)
		}
	}
	for i, n := range g.Networks {
		v.check(i == 0 || len(n.Attachments) == 0, at.Index("network", i), onlyFirst)
	}
	if len(g.Networks) == 0 || len(g.Networks[0].Attachments) == 0 {
		return
	}
	all, path := g.Networks[0].Attachments, at.Index("network", 0)
	v.check(g.networkMode() == NetworkBridge, path.Label("attach", all[0].Name), `attach requires a bridge network: set mode = "bridge"`)
	v.check(len(all) <= maxAttachments, path, "the group attaches to %d networks; the limit is %d", len(all), maxAttachments)
	seen, aliases := map[string]bool{}, 0
	for _, a := range all {
		where := path.Label("attach", a.Name)
		v.check(a.Name != "" && len(a.Name) <= maxNetworkName && isAlphanumeric(a.Name, "_.-"), where,
			"network name %s is invalid: use 1 to %d letters, digits, dots, dashes and underscores", quote(a.Name), maxNetworkName)
		v.check(!seen[lowerASCII(a.Name)], where, "the group attaches to network %s twice: merge the blocks", quote(a.Name))
		seen[lowerASCII(a.Name)] = true
		for _, alias := range a.Aliases {
			v.check(isAlias(alias), where.Field("aliases"),
				"alias %s is not a valid host name: use letters, digits, dashes and underscores, at most 63 between two dots and 253 in all", quote(alias))
		}
		aliases += len(a.Aliases)
		v.fixedAddress(where, g, a)
	}
	v.check(aliases <= maxAliases, path, "the group has %d aliases; the limit is %d", aliases, maxAliases)
	for i := range g.Tasks {
		t := &g.Tasks[i]
		v.warn(len(configStrings(t.Config["dns_servers"])) > 0, at.Label("task", t.Name).Field("config").Field("dns_servers"),
			"the task cannot resolve the aliases of its networks with dns_servers; set servers in the network's dns block instead")
	}
}

// fixedAddress checks the address and the subnet of an attach block.
func (v *validator) fixedAddress(at Path, g *TaskGroup, a NetworkAttachment) {
	const minSubnetBits = 8 // a wider one could include the ranges that are not unicast
	subnet, _ := netip.ParsePrefix(a.Subnet)
	v.check(a.Subnet == "" || subnet.Addr().Is4() && subnet.Addr().IsGlobalUnicast() && subnet == subnet.Masked() && subnet.Bits() >= minSubnetBits, at.Field("subnet"),
		"subnet %s is invalid: use an IPv4 network address and a prefix length of at least %d, such as 172.29.5.0/24", quote(a.Subnet), minSubnetBits)
	if a.IPv4Address == "" {
		return
	}
	at = at.Field("ipv4_address")
	address := a.FixedAddress()
	v.check(address.IsGlobalUnicast(), at, "ipv4_address %s is invalid: use an IPv4 address that is not loopback, link-local or multicast", quote(a.IPv4Address))
	v.check(!address.IsValid() || !subnet.IsValid() || subnet.Contains(address), at, "ipv4_address %s is not in the subnet %s: correct one of them", address, subnet)
	v.check(g.Count <= 1 && v.job.Type != JobTypeSystem && v.job.Type != JobTypeSysBatch, at,
		"several allocations cannot share an ipv4_address: use an alias, or count = 1 in a service or batch job")
}

func isAlias(text string) bool {
	return len(text) <= 253 && !slices.ContainsFunc(strings.Split(text, "."), func(label string) bool {
		return label == "" || len(label) > 63 || !isAlphanumeric(label, "_-")
	})
}
