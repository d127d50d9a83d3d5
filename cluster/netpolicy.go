package cluster

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// ServiceInstance is an instance as those see it whom it calls, and who call it.
type ServiceInstance struct {
	Addresses []netip.Addr // of its own; none if it is in its machine's network: who calls from there is not known
	Offers    []ServiceOffer
}

// ServiceOffer is a service of an instance.
type ServiceOffer struct {
	ServiceName
	At []netip.AddrPort // where it is called; none if it only calls others
}

// Calls say which instances may not call which others, as a kernel looks it up for each packet: by the caller's group, the address and the port. What is
// sent to a port of an instance where no service is stands at port 0: it is refused if one of the instance's services is.
type Calls struct {
	Machines []netip.Addr            // nodes, whose own programs may call all
	Callers  map[netip.Addr]uint32   // the group of callers that an instance belongs to: 0, and not listed, if no rule names one of its services
	Closed   map[netip.AddrPort]bool // what group 0 may not call, and others neither if it is not Opened to them
	Opened   map[GroupCall]bool      // what a group may call though it is Closed
	Refused  map[GroupCall]bool      // what a group may not call though it is not Closed
	Served   map[netip.AddrPort]bool // ports of services that somebody may not call, or of whose instances somebody may not call another port
}

// GroupCall is a call of a group of callers.
type GroupCall struct {
	Group uint32
	To    netip.AddrPort
}

// Calls applies the rules to these instances. Machines are the addresses of nodes among theirs. It is nil if everybody may call everything.
func (r *ServiceRules) Calls(instances []ServiceInstance, nodeAddrs []netip.Addr) *Calls {
	if !r.Deny() {
		return nil
	}
	c := &Calls{Machines: nodeAddrs, Callers: map[netip.Addr]uint32{}, Closed: map[netip.AddrPort]bool{}, Opened: map[GroupCall]bool{}, Refused: map[GroupCall]bool{}, Served: map[netip.AddrPort]bool{}}
	cache := &policyCache{policyMatcher: r.matcher(), decisions: map[string]denySet{}, members: map[ServiceName][]uint32{}}
	cache.sourcesByDestination = cache.policyMatcher.sources()
	for _, callers := range cache.sourcesByDestination {
		for _, name := range callers {
			cache.members[name] = nil
		}
	}
	cache.groups = c.assignGroups(cache.members, instances)
	at := map[netip.AddrPort][]ServiceName{} // several may be at one port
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

// assignGroups gives a number, from 1 on, to each set of services that an instance offers and rules name as callers, and adds it to each of these.
func (c *Calls) assignGroups(named map[ServiceName][]uint32, instances []ServiceInstance) (groups [][]ServiceName) {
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
			c.Callers[a] = uint32(len(groups))
		}
	}
	return groups
}

// sortedSetKey is the set in order, and a key for it.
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

// policyCache decides about sets of services, about each once.
type policyCache struct {
	policyMatcher
	sourcesByDestination map[ServiceName][]ServiceName // that rules name, by whom they call
	groups               [][]ServiceName
	members              map[ServiceName][]uint32 // the groups that a caller is in
	decisions            map[string]denySet
}

// denySet is who may not call some services: those without a group, and the groups for which it is the other way round.
type denySet struct {
	denyByDefault bool
	exceptions    []uint32
}

// decide is the sentence on what several services have together. With each, one that may not be called is enough.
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
	var named []uint32 // of all others nothing else is said than of those without a group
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

// apply notes who may not call what is there. It reports whether there is anybody.
func (c *Calls) apply(to netip.AddrPort, s denySet) bool {
	if !s.denyByDefault && len(s.exceptions) == 0 {
		return false
	}
	exceptions := c.Refused
	if s.denyByDefault {
		c.Closed[to], exceptions = true, c.Opened
	}
	for _, group := range s.exceptions {
		exceptions[GroupCall{group, to}] = true
	}
	if to.Port() != 0 {
		c.Served[to] = true
	}
	return true
}

// Refuses reports whether who is at an address may not call what is at another.
func (c *Calls) Refuses(from netip.Addr, to netip.AddrPort) bool {
	if c == nil || slices.Contains(c.Machines, from) {
		return false
	}
	if !c.Served[to] {
		to = netip.AddrPortFrom(to.Addr(), 0)
	}
	call := GroupCall{c.Callers[from], to}
	return c.Refused[call] || c.Closed[to] && !c.Opened[call]
}

// InstancesOf are the instances that the members have, those of the node self as it knows them itself, and the addresses of the nodes among theirs.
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

// dualStack are an allocation's address and the one of the other family, which has the same number in the node's part of that. There is none if the address is not valid.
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

// Equal reports whether both are the same to who applies rules to them.
func (i ServiceInstance) Equal(other ServiceInstance) bool {
	return slices.Equal(i.Addresses, other.Addresses) && slices.EqualFunc(i.Offers, other.Offers, func(a, b ServiceOffer) bool {
		return a.ServiceName == b.ServiceName && slices.Equal(a.At, b.At)
	})
}
