package cluster

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// VIPService is a service as bridge networks reach it: through a virtual IP that is load
// balanced over its endpoints.
type VIPService struct {
	ServiceName
	Ports     []uint16         // ports of the virtual IP: 80, and those that the endpoints have in common
	Endpoints []netip.AddrPort // IPv4 backend addresses, inside their own networks if they have one
	// ByPort holds the backends of ports that differ from Endpoints, which are those of port 80.
	ByPort map[uint16][]netip.AddrPort
}

// maxCommonPorts limits the ports of a virtual IP that come from the endpoints' listening ports.
const maxCommonPorts = 4

// preferLocal tags endpoints that receive all traffic from their own node while they are healthy.
const preferLocal = "cluster.prefer-local"

// VIPServices returns the virtual IP services for the allocations of a node. It includes services
// without a healthy endpoint, but not those that have only IPv6 endpoints, because virtual IPs are
// IPv4.
func (c *Catalog) VIPServices(node ID) []VIPService {
	all := make([]VIPService, 0, len(c.services))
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

func (se *serviceEntry) vipService(name ServiceName, node ID) (VIPService, bool) {
	all := se.visible
	if len(all) == 0 {
		all = se.hidden
	}
	usable := filterEndpoints(all, func(e *CatalogEndpoint) bool { // an endpoint without a port is reached at its own address
		return e.bridgeAddr().Addr().Is4() && e.bridgeAddr().Port() != 0
	})
	s := VIPService{ServiceName: name, Ports: servicePorts(usable)}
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

// servicePorts returns the sorted ports of a virtual IP: 80, the ports that endpoints listen on in
// their own networks, and the node port if all primary, or all secondary, endpoints have the same.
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

// backendsForPort returns the endpoints behind a port of the virtual IP: those that listen on it or
// publish it. If none listens on port 80, that port leads to the primary endpoints.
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

// bridgeAddr returns the address at which bridge networks reach the endpoint.
func (e *Endpoint) bridgeAddr() netip.AddrPort {
	if e.Inner.IsValid() {
		return e.Inner
	}
	return netip.AddrPortFrom(e.Address, e.Port)
}

// DeclaredServices returns the names of the job's services that get a virtual IP, as far as they are
// known without a node. A job that is stopped, finished or only a template has none.
func (j *Job) DeclaredServices() (names []ServiceName) {
	if j.Stop || j.IsTemplate() || j.IsBatch() && j.Status == JobStatusDead {
		return nil
	}
	for i := range j.TaskGroups {
		a := &Allocation{Job: j, TaskGroup: j.TaskGroups[i].Name}
		a.eachService(nil, func(_ int, s *Service, _ string, scope func() Scope) {
			name := s.Name
			if strings.Contains(name, "${") {
				name = scope().Interpolate(name)
			}
			if s.PortLabel != "" && !strings.Contains(name, "${") && s.mayHaveIPv4Address() {
				names = append(names, ServiceName{Namespace: lowerASCII(j.Namespace), Service: lowerASCII(name)})
			}
		})
	}
	return names
}

// mayHaveIPv4Address reports whether a virtual IP may be able to forward to the service.
func (s *Service) mayHaveIPv4Address() bool {
	address, _ := netip.ParseAddr(s.Address)
	return s.Address == "" && s.AddressMode != AddressAlloc6 || strings.Contains(s.Address, "${") || address.Unmap().Is4()
}

// WithDeclared returns a catalog that also knows the names, without endpoints unless c has some.
func (c *Catalog) WithDeclared(names []ServiceName) *Catalog {
	if !slices.ContainsFunc(names, func(name ServiceName) bool { return c.services[name] == nil }) {
		return c
	}
	more := *c
	more.services, more.namespaces = maps.Clone(c.services), maps.Clone(c.namespaces)
	for _, name := range names {
		if more.services[name] == nil {
			more.services[name], more.namespaces[name.Namespace] = &serviceEntry{}, true
		}
	}
	return &more
}

// WithVIPs returns the catalog as seen from bridge networks. address returns a service's virtual IP and
// one of its ports. A service without a virtual IP, and any name with a tag, resolves to the
// addresses that its endpoints listen on.
func (c *Catalog) WithVIPs(address func(ServiceName) netip.AddrPort) *Catalog {
	seen := *c
	seen.withoutVIPs = c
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
