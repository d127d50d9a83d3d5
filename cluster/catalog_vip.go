package cluster

import (
	"net/netip"
	"slices"
)

// ServiceWithin is a service as allocations with a network of their own reach it: at an address of its own, which leads to the instances.
type ServiceWithin struct {
	ServiceName
	Ports     []uint16         // of that address: 80, and those that the instances have in common
	Endpoints []netip.AddrPort // where instances listen, in their own networks if they have some; of IPv4, as that address is
	// ByPort has the endpoints of the ports that do not lead to Endpoints, which are those of port 80.
	ByPort map[uint16][]netip.AddrPort
}

// maxCommonPorts is how many ports an instance may have in common with others.
const maxCommonPorts = 4

// preferLocal is the tag of instances that get all calls from their own node while they pass.
const preferLocal = "cluster.prefer-local"

// Within lists the services as allocations of the node reach them, those too of which nothing passes, but none that is at addresses of IPv6 alone: it has no
// other.
func (c *Catalog) Within(node ID) []ServiceWithin {
	all := make([]ServiceWithin, 0, len(c.services))
	for name, o := range c.services {
		if name.Tag != "" {
			continue
		}
		if s, ok := o.vipService(name, node); ok {
			all = append(all, s)
		}
	}
	return all
}

func (o *serviceEntry) vipService(name ServiceName, node ID) (ServiceWithin, bool) {
	all := o.visible
	if len(all) == 0 {
		all = o.hidden
	}
	usable := filterEndpoints(all, func(e *CatalogEndpoint) bool { // one without a port is found by its own address
		return e.bridgeAddr().Addr().Is4() && e.bridgeAddr().Port() != 0
	})
	s := ServiceWithin{ServiceName: name, Ports: servicePorts(usable)}
	s.Endpoints = backendAddrs(backendsForPort(usable, 80), node)
	for _, port := range s.Ports {
		if port == 80 {
			continue
		}
		if list := backendAddrs(backendsForPort(usable, port), node); !slices.Equal(list, s.Endpoints) {
			if s.ByPort == nil {
				s.ByPort = map[uint16][]netip.AddrPort{}
			}
			s.ByPort[port] = list
		}
	}
	return s, len(usable) > 0 || len(all) == 0
}

// filterEndpoints returns the endpoints for which keep is true. The result may share memory with all.
func filterEndpoints(all []*CatalogEndpoint, keep func(*CatalogEndpoint) bool) []*CatalogEndpoint {
	drop := func(e *CatalogEndpoint) bool { return !keep(e) }
	if !slices.ContainsFunc(all, drop) {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), drop)
}

// servicePorts returns the sorted ports of a service address: 80, the ports that endpoints listen on
// in their own networks, and the node port if all primary, or all secondary, endpoints have the same.
func servicePorts(endpoints []*CatalogEndpoint) []uint16 {
	ports := []uint16{80}
	for _, e := range endpoints {
		if e.Inner.IsValid() && len(ports) < maxCommonPorts && !slices.Contains(ports, e.Inner.Port()) {
			ports = append(ports, e.Inner.Port())
		}
	}
	for _, secondary := range []bool{false, true} {
		some := filterEndpoints(endpoints, func(e *CatalogEndpoint) bool { return e.Secondary == secondary })
		if len(some) > 0 && some[0].Port != 0 && !slices.ContainsFunc(some, func(e *CatalogEndpoint) bool { return e.Port != some[0].Port }) {
			ports = append(ports, some[0].Port)
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// backendsForPort returns the endpoints that a port of the service address leads to: those that listen
// on it or are published at it. If none listens on port 80, that leads to the primary endpoints.
func backendsForPort(endpoints []*CatalogEndpoint, port uint16) []*CatalogEndpoint {
	listening := func(e *CatalogEndpoint) bool { return e.bridgeAddr().Port() == port }
	switch {
	case slices.ContainsFunc(endpoints, listening):
		return filterEndpoints(endpoints, func(e *CatalogEndpoint) bool {
			return listening(e) || e.Port == port && !slices.ContainsFunc(endpoints, func(other *CatalogEndpoint) bool {
				return other.Alloc == e.Alloc && listening(other)
			})
		})
	case port == 80:
		return filterEndpoints(endpoints, func(e *CatalogEndpoint) bool { return !e.Secondary })
	}
	return filterEndpoints(endpoints, func(e *CatalogEndpoint) bool { return e.Port == port })
}

// backendAddrs returns the sorted addresses of the endpoints, only those on the node if they prefer it.
func backendAddrs(endpoints []*CatalogEndpoint, node ID) (all []netip.AddrPort) {
	local := func(e *CatalogEndpoint) bool {
		return e.Node == node && slices.ContainsFunc(e.Tags, func(tag string) bool { return lowerASCII(tag) == preferLocal })
	}
	if slices.ContainsFunc(endpoints, local) {
		endpoints = filterEndpoints(endpoints, local)
	}
	for _, e := range endpoints {
		all = append(all, e.bridgeAddr())
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	return slices.Compact(all)
}

// bridgeAddr is where the endpoint is reached from networks of allocations.
func (e *Endpoint) bridgeAddr() netip.AddrPort {
	if e.Inner.IsValid() {
		return e.Inner
	}
	return netip.AddrPortFrom(e.Address, e.Port)
}

// At is the catalog as those see it who reach services at addresses of their own. address gives that of a service, and a port of it; one that has none
// is where its instances are. Names with tags mean some instances: these are where they listen.
func (c *Catalog) At(address func(ServiceName) netip.AddrPort) *Catalog {
	seen := *c
	seen.services = make(map[ServiceName]*serviceEntry, len(c.services))
	for name, o := range c.services {
		at := netip.AddrPort{}
		if name.Tag == "" {
			at = address(name)
		}
		if at.IsValid() {
			e := &CatalogEndpoint{Endpoint: Endpoint{Namespace: name.Namespace, Service: name.Service, Address: at.Addr(), Port: at.Port(), Passing: true}}
			seen.services[name] = &serviceEntry{visible: []*CatalogEndpoint{e}}
			continue
		}
		seen.services[name] = &serviceEntry{visible: withBridgeAddrs(o.visible), hidden: withBridgeAddrs(o.hidden)}
	}
	return &seen
}

func withBridgeAddrs(all []*CatalogEndpoint) []*CatalogEndpoint {
	if !slices.ContainsFunc(all, func(e *CatalogEndpoint) bool { return e.Inner.IsValid() }) {
		return all
	}
	moved := make([]*CatalogEndpoint, len(all))
	for i, e := range all {
		there := *e
		there.Address, there.Port = e.bridgeAddr().Addr(), e.bridgeAddr().Port()
		moved[i] = &there
	}
	return moved
}
