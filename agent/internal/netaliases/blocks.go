// This file decides which members receive the connections to an alias that has an alias block.

package netaliases

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/text/allochost"
)

// aliasMember is an allocation that has an alias. One that lists the alias in its attach block has a
// block without settings.
type aliasMember struct {
	*cluster.NetworkEndpoint
	block   cluster.PublishedAlias
	suspect bool
}

// rank orders the members that can receive connections, and is 0 for the others.
func (m aliasMember) rank() int {
	if m.Readiness < cluster.NetworkReady && !m.block.NotReady {
		return 0
	}
	rank := 1
	if !m.Stopping {
		rank++
	}
	if !m.suspect {
		rank += 2
	}
	return rank
}

// hostname returns the first label of the member's name below a headless alias.
func (m aliasMember) hostname() string {
	return cmp.Or(m.Hostname, m.Alloc.Short())
}

// hasLabel reports whether the label names the member below a headless alias.
func (m aliasMember) hasLabel(label string) bool {
	return label == m.hostname() || label == dashed(m.Addresses[0]) || m.Hostname == "" && label == allochost.Name(m.Alloc)
}

// target returns the member's port for a port of the alias, or 0 if it has none.
func (m aliasMember) target(port cluster.TransportPort) uint16 {
	if len(m.block.Ports) == 0 {
		return port.Port
	}
	for _, p := range m.block.Ports {
		if p.TransportPort == port {
			return p.To
		}
	}
	return 0
}

// best returns the members with the highest rank among those for which keep is true, ordered by address.
// A nil function keeps all.
func best(members []aliasMember, keep func(aliasMember) bool) (all []aliasMember) {
	highest := 1
	for _, m := range members {
		rank := m.rank()
		if rank < highest || keep != nil && !keep(m) {
			continue
		}
		if rank > highest {
			highest, all = rank, nil
		}
		all = append(all, m)
	}
	lists.Sort(all, func(a, b aliasMember) int { return a.Addresses[0].Compare(b.Addresses[0]) })
	return all
}

func addressesOf(members []aliasMember) (all []netip.Addr) {
	for _, m := range members {
		all = append(all, m.Addresses[0])
	}
	return all
}

// addBlock merges the settings of a member's or a job's alias block.
func (a *alias) addBlock(block cluster.PublishedAlias) {
	a.hasBlock, a.headless, a.allPorts = true, a.headless || block.Headless, a.allPorts || len(block.Ports) == 0
	for _, p := range block.Ports {
		if !slices.ContainsFunc(a.ports, func(known cluster.PublishedPort) bool { return known.TransportPort == p.TransportPort }) {
			a.ports = append(a.ports, p)
		}
	}
}

// Backends returns the addresses that get a connection to a TCP port of an alias block, for a client that
// is not a member of its network. With onlyShared, members need a domain, as for a client in another
// namespace.
func Backends(catalog *cluster.Catalog, name cluster.NetworkAlias, port uint16, onlyShared bool) (all []netip.AddrPort) {
	target := func(m aliasMember) uint16 {
		if m.block.Headless {
			return port
		}
		return m.target(cluster.TransportPort{Port: port})
	}
	var members []aliasMember
	for _, e := range catalog.NetworkEndpoints(name.Network) {
		for _, block := range e.Blocks {
			if block.Name == name.Alias && len(e.Addresses) > 0 && (e.Domain != "" || !onlyShared) {
				members = append(members, aliasMember{e.NetworkEndpoint, block, e.Suspect})
			}
		}
	}
	for _, m := range best(members, func(m aliasMember) bool { return target(m) != 0 }) {
		all = append(all, netip.AddrPortFrom(m.Addresses[0], target(m)))
	}
	return all
}

// Forwarding describes where the virtual IP of an alias leads. All addresses are sorted.
type Forwarding struct {
	Ports    map[cluster.TransportPort][]netip.AddrPort // nil unless an alias block has ports
	Sticky   []cluster.TransportPort                    // those of Ports that keep a client on one backend
	AllPorts bool                                       // the other ports lead to Backends, unchanged
	Backends []netip.Addr
}

// Forwarding returns the backends of one of the table's aliases.
func (t *Table) Forwarding(name cluster.NetworkAlias) Forwarding {
	a := t.networks[name.Network].aliases[name.Alias]
	if !a.hasBlock {
		return Forwarding{AllPorts: true, Backends: a.backends}
	}
	f := Forwarding{Backends: addressesOf(best(a.members, func(m aliasMember) bool { return len(m.block.Ports) == 0 }))}
	f.AllPorts = a.allPorts || len(f.Backends) > 0
	if len(a.ports) > 0 {
		f.Ports = make(map[cluster.TransportPort][]netip.AddrPort, len(a.ports))
	}
	for _, p := range a.ports {
		var backends []netip.AddrPort
		for _, m := range best(a.members, func(m aliasMember) bool { return m.target(p.TransportPort) != 0 }) {
			backends = append(backends, netip.AddrPortFrom(m.Addresses[0], m.target(p.TransportPort)))
		}
		if f.Ports[p.TransportPort] = backends; p.Sticky {
			f.Sticky = append(f.Sticky, p.TransportPort)
		}
	}
	return f
}
