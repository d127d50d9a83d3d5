// This file compiles service rules into the network policy that each node enforces.

package cluster

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// ServiceInstance is an allocation as the network policy sees it: as a source and as a destination.
type ServiceInstance struct {
	Addresses []netip.Addr // empty on the host's network, where the source of traffic cannot be identified
	Offers    []ServiceOffer
}

// ServiceOffer is one service of a ServiceInstance.
type ServiceOffer struct {
	ServiceName
	At []netip.AddrPort // where it listens; empty if it only makes outgoing connections
}

// NetworkPolicy is a compiled network policy, in the form that the kernel looks up for each packet: by
// source group, destination address and port. Port 0 stands for all ports of an allocation that
// have no service; traffic to them is denied if traffic to any of its services is.
type NetworkPolicy struct {
	Machines []netip.Addr            // node addresses; host processes may connect to everything
	Callers  map[netip.Addr]uint32   // source group by address; unlisted addresses, which no rule names, are group 0
	Closed   map[netip.AddrPort]bool // destinations denied by default: to group 0, and to other groups unless Opened
	Opened   map[GroupCall]bool      // exceptions that allow a Closed destination
	Refused  map[GroupCall]bool      // exceptions that deny a destination that is not Closed
	// service ports of allocations with any restriction; other ports are looked up as port 0
	Served map[netip.AddrPort]bool
}

// GroupCall is traffic from a source group to a destination.
type GroupCall struct {
	Group uint32
	To    netip.AddrPort
}

// Compile compiles the rules for the given allocations. nodeAddrs are the nodes' addresses in the
// allocation networks. It returns nil if all traffic is allowed.
func (r *ServiceRules) Compile(instances []ServiceInstance, nodeAddrs []netip.Addr) *NetworkPolicy {
	if !r.Deny() {
		return nil
	}
	c := &NetworkPolicy{Machines: nodeAddrs, Callers: map[netip.Addr]uint32{}, Closed: map[netip.AddrPort]bool{}, Opened: map[GroupCall]bool{}, Refused: map[GroupCall]bool{}, Served: map[netip.AddrPort]bool{}}
	cache := &policyCache{policyMatcher: r.matcher(), decisions: map[string]denySet{}, members: map[ServiceName][]uint32{}}
	cache.sourcesByDestination = cache.policyMatcher.sources()
	for _, callers := range cache.sourcesByDestination {
		for _, name := range callers {
			cache.members[name] = nil
		}
	}
	cache.groups = c.assignGroups(cache.members, instances)
	at := map[netip.AddrPort][]ServiceName{} // several services can share a port
	for _, i := range instances {
		var all []ServiceName
		for _, o := range i.Offers {
			all = append(all, o.ServiceName)
			for _, a := range o.At {
				at[a] = append(at[a], o.ServiceName)
			}
		}
		for _, address := range i.Addresses {
			if len(all) == 0 || !c.apply(netip.AddrPortFrom(address, 0), cache.decide(all, true)) {
				continue
			}
			for _, o := range i.Offers {
				for _, a := range o.At {
					if a.Addr() == address {
						c.Served[a] = true
					}
				}
			}
		}
	}
	for to, services := range at {
		c.apply(to, cache.decide(services, false))
	}
	return c
}

// assignGroups numbers, from 1, each distinct set of source services that an allocation has and the
// rules name. It appends the number to named for each service in the set.
func (p *NetworkPolicy) assignGroups(named map[ServiceName][]uint32, instances []ServiceInstance) (groups [][]ServiceName) {
	sets, members := map[string][]ServiceName{}, map[string][]netip.Addr{}
	for _, i := range instances {
		var set []ServiceName
		for _, o := range i.Offers {
			if _, ok := named[o.ServiceName]; ok {
				set = append(set, o.ServiceName)
			}
		}
		if len(set) > 0 && len(i.Addresses) > 0 {
			set, key := sortedSetKey(set)
			sets[key], members[key] = set, append(members[key], i.Addresses...)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(sets)) {
		groups = append(groups, sets[key])
		for _, name := range sets[key] {
			named[name] = append(named[name], uint32(len(groups)))
		}
		for _, a := range members[key] {
			p.Callers[a] = uint32(len(groups))
		}
	}
	return groups
}

// sortedSetKey sorts and deduplicates the set, and returns it with a map key.
func sortedSetKey(set []ServiceName) ([]ServiceName, string) {
	slices.SortFunc(set, func(a, b ServiceName) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Service, b.Service))
	})
	set = slices.Compact(set)
	var key strings.Builder
	for _, name := range set {
		key.WriteString(name.Namespace + "/" + name.Service + " ")
	}
	return set, key.String()
}

// policyCache evaluates the rules once for each set of destination services.
type policyCache struct {
	policyMatcher
	sourcesByDestination map[ServiceName][]ServiceName // sources that the rules name, by destination
	groups               [][]ServiceName
	members              map[ServiceName][]uint32 // the groups that each source service belongs to
	decisions            map[string]denySet
}

// denySet is the decision for a destination: the default, which applies to group 0, and the groups
// with the opposite decision.
type denySet struct {
	denyByDefault bool
	exceptions    []uint32
}

// decide returns the decision for a destination that several services share. If each is set,
// traffic is denied when any one of the services denies it.
func (c *policyCache) decide(to []ServiceName, each bool) denySet {
	to, key := sortedSetKey(to)
	if each && len(to) > 1 {
		key += "each"
	}
	if s, ok := c.decisions[key]; ok {
		return s
	}
	refuses := func(from []ServiceName) bool {
		if !each {
			return c.denies(from, to...)
		}
		return slices.ContainsFunc(to, func(one ServiceName) bool { return c.denies(from, one) })
	}
	s := denySet{denyByDefault: refuses(nil)}
	var named []uint32 // all other groups get the decision of group 0
	for _, one := range to {
		for _, to := range []ServiceName{one, {Namespace: one.Namespace, Service: AnyService}} {
			for _, from := range c.sourcesByDestination[to] {
				named = append(named, c.members[from]...)
			}
		}
	}
	slices.Sort(named)
	for _, group := range slices.Compact(named) {
		if refuses(c.groups[group-1]) != s.denyByDefault {
			s.exceptions = append(s.exceptions, group)
		}
	}
	c.decisions[key] = s
	return s
}

// apply records the decision for a destination, and reports whether it denies anything.
func (p *NetworkPolicy) apply(to netip.AddrPort, s denySet) bool {
	if !s.denyByDefault && len(s.exceptions) == 0 {
		return false
	}
	exceptions := p.Refused
	if s.denyByDefault {
		p.Closed[to], exceptions = true, p.Opened
	}
	for _, group := range s.exceptions {
		exceptions[GroupCall{group, to}] = true
	}
	if to.Port() != 0 {
		p.Served[to] = true
	}
	return true
}

// Denies reports whether the policy denies traffic from one address to another.
func (p *NetworkPolicy) Denies(from netip.Addr, to netip.AddrPort) bool {
	if p == nil || slices.Contains(p.Machines, from) {
		return false
	}
	if !p.Served[to] {
		to = netip.AddrPortFrom(to.Addr(), 0)
	}
	call := GroupCall{p.Callers[from], to}
	return p.Refused[call] || p.Closed[to] && !p.Opened[call]
}

// InstancesOf returns the allocations of all members, and the nodes' addresses in the allocation
// networks. For the node self it uses the local endpoints instead of the gossiped ones.
func InstancesOf(members []Member, self ID, own []Endpoint) (instances []ServiceInstance, nodeAddrs []netip.Addr) {
	for i := range members {
		m := &members[i]
		var subnet Subnet
		if m.Tunnel != nil && m.Tunnel.Subnet.Valid() {
			subnet = m.Tunnel.Subnet
			for _, p := range subnet.Prefixes() {
				nodeAddrs = append(nodeAddrs, p.Masked().Addr().Next())
			}
		}
		endpoints := m.Endpoints
		if m.Node == self {
			endpoints = own
		}
		instances = append(instances, groupByAllocation(endpoints, subnet)...)
	}
	return instances, nodeAddrs
}

func groupByAllocation(endpoints []Endpoint, subnet Subnet) (all []ServiceInstance) {
	at := map[ID]int{}
	for i := range endpoints {
		e := &endpoints[i]
		n, known := at[e.Alloc]
		if !known {
			n, at[e.Alloc] = len(all), len(all)
			all = append(all, ServiceInstance{})
		}
		o := ServiceOffer{ServiceName: ServiceName{Namespace: lowerASCII(e.Namespace), Service: lowerASCII(e.Service)}}
		if e.Address.IsValid() && e.Port != 0 {
			o.At = append(o.At, netip.AddrPortFrom(e.Address, e.Port))
		}
		for _, a := range subnet.dualStack(e.Inner.Addr()) {
			if !slices.Contains(all[n].Addresses, a) {
				all[n].Addresses = append(all[n].Addresses, a)
			}
			if inner := netip.AddrPortFrom(a, e.Inner.Port()); inner.Port() != 0 && !slices.Contains(o.At, inner) {
				o.At = append(o.At, inner)
			}
		}
		all[n].Offers = append(all[n].Offers, o)
	}
	return all
}

// dualStack returns an allocation's address and its counterpart in the other IP family, which has
// the same host number in the node's subnet. It returns nil for an invalid address.
func (s Subnet) dualStack(a netip.Addr) []netip.Addr {
	from, to := s.IPv4, s.IPv6
	if a.Is6() {
		from, to = to, from
	}
	switch {
	case !a.IsValid():
		return nil
	case !from.IsValid() || !to.IsValid() || !from.Contains(a):
		return []netip.Addr{a}
	}
	number, other := a.AsSlice(), to.Masked().Addr().AsSlice()
	base := from.Masked().Addr().AsSlice()
	for i := 1; i <= 2; i++ {
		other[len(other)-i] |= number[len(number)-i] &^ base[len(base)-i]
	}
	twin, _ := netip.AddrFromSlice(other)
	return []netip.Addr{a, twin}
}

// Equal reports whether both have the same addresses and services.
func (i ServiceInstance) Equal(other ServiceInstance) bool {
	return slices.Equal(i.Addresses, other.Addresses) && slices.EqualFunc(i.Offers, other.Offers, func(a, b ServiceOffer) bool {
		return a.ServiceName == b.ServiceName && slices.Equal(a.At, b.At)
	})
}
