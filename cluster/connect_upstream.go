package cluster

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Upstreams are the services that the block lists to be called at addresses of the instance's own.
func (c *Connect) Upstreams() []Upstream {
	if c == nil || c.SidecarService == nil || c.SidecarService.Proxy == nil {
		return nil
	}
	return c.SidecarService.Proxy.Upstreams
}

// destinations are the services that instances with the block call: its upstreams, and those that a gateway leads to.
func (c *Connect) destinations() []Upstream {
	all := c.Upstreams()
	if c == nil || c.Gateway == nil || c.Gateway.Ingress == nil {
		return all
	}
	for _, l := range c.Gateway.Ingress.Listeners {
		for _, s := range l.Services {
			all = append(all, Upstream{DestinationName: s.Name})
		}
	}
	return all
}

// ServiceNames are the names of the job's services, as far as they are known before there are instances.
func (j *Job) ServiceNames() (all []string) {
	for i := range j.TaskGroups {
		g := &j.TaskGroups[i]
		scope := (&Allocation{Job: j, TaskGroup: g.Name}).GroupScope(nil)
		for _, s := range g.AllServices() {
			all = append(all, scope.Interpolate(s.Name))
		}
	}
	return all
}

// Upstreams are those of all services of the group.
func (g *TaskGroup) Upstreams() (all []Upstream) {
	for i := range g.Services {
		all = append(all, g.Services[i].Connect.Upstreams()...)
	}
	return all
}

// LocalService is a service that the tasks of an allocation call at an address in their own network.
type LocalService struct {
	ServiceName
	At netip.AddrPort // unspecified: at every address that the network has
}

// loopback is where a proxy listens, and where it calls its service, if nothing else is said.
var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// address is where tasks call the upstream: at loopback if nothing else is written, and also where that is every address.
func (u *Upstream) address() string {
	if at, err := netip.ParseAddr(u.LocalBindAddress); u.LocalBindAddress == "" || err == nil && at.IsUnspecified() {
		return loopback.String()
	}
	return u.LocalBindAddress
}

// interpolated is the upstream with what it names.
func (u Upstream) interpolated(s Scope) Upstream {
	u.DestinationName, u.DestinationNamespace, u.LocalBindAddress = s.Interpolate(u.DestinationName), s.Interpolate(u.DestinationNamespace), s.Interpolate(u.LocalBindAddress)
	return u
}

// LocalServices are the services that the allocation's tasks call inside its network, as far as their addresses and names are some.
func (a *Allocation) LocalServices(n *Node) (all []LocalService) {
	group := a.Group()
	if group == nil || group.networkMode() != NetworkBridge {
		return nil
	}
	scope := a.GroupScope(n)
	for _, u := range append(group.Upstreams(), group.gatewayUpstreams()...) {
		u = u.interpolated(scope)
		at := loopback
		if u.LocalBindAddress != "" {
			at, _ = netip.ParseAddr(u.LocalBindAddress)
		}
		if !at.Is4() || u.DestinationName == "" || u.LocalBindPort < 1 || u.LocalBindPort > maxPort {
			continue
		}
		all = append(all, LocalService{a.serviceName(u.DestinationName, u.DestinationNamespace), netip.AddrPortFrom(at, uint16(u.LocalBindPort))})
	}
	return all
}

// serviceName is a service as the catalog has it: one of the job's namespace, unless another is named.
func (a *Allocation) serviceName(name, namespace string) ServiceName {
	if namespace == "" {
		namespace = a.Namespace()
	}
	return ServiceName{Namespace: lowerASCII(namespace), Service: lowerASCII(name)}
}

// Proxied is a port of an allocation's network at which others reach a service that may listen elsewhere in it, at loopback alone for one.
type Proxied struct {
	Port uint16
	To   netip.AddrPort
}

// Proxied are the ports of services that would have a proxy beside them: it calls them at loopback, so that may be all where they listen.
func (a *Allocation) Proxied(n *Node) (all []Proxied) {
	group := a.Group()
	if group == nil || group.networkMode() != NetworkBridge {
		return nil
	}
	scope := a.GroupScope(n)
	for i := range group.Services {
		s := &group.Services[i]
		if s.Connect == nil || s.Connect.SidecarService == nil {
			continue
		}
		port := a.portInside(scope.Interpolate(s.PortLabel))
		if port == 0 || slices.ContainsFunc(all, func(p Proxied) bool { return p.Port == port }) {
			continue
		}
		to := netip.AddrPortFrom(loopback, port)
		if p := s.Connect.SidecarService.Proxy; p != nil {
			if at, err := netip.ParseAddr(scope.Interpolate(p.LocalServiceAddress)); err == nil && at.Is4() {
				to = netip.AddrPortFrom(at, to.Port())
			}
			if p.LocalServicePort > 0 && p.LocalServicePort <= maxPort {
				to = netip.AddrPortFrom(to.Addr(), uint16(p.LocalServicePort))
			}
		}
		all = append(all, Proxied{port, to})
	}
	return all
}

// portInside is the port of the allocation's network that the group calls by the label, which may be a number; 0 if there is none.
func (a *Allocation) portInside(label string) uint16 {
	own, _ := a.portsFor("")
	if at := slices.IndexFunc(own, func(p AllocatedPort) bool { return p.Label == label }); at >= 0 {
		return uint16(own[at].listenPort())
	}
	number, _ := parsePort(label)
	return uint16(number)
}

// ExposedPath is a path of a service that is reached at a port of its own.
type ExposedPath struct {
	Port  uint16 // of the allocation's network
	Path  string
	To    uint16 // where the service listens, at loopback maybe
	HTTP2 bool
}

// ExposedPaths are those that the services of the allocation's group list, and those of checks that ask for it.
func (a *Allocation) ExposedPaths(n *Node) (all []ExposedPath) {
	group := a.Group()
	if group == nil || group.networkMode() != NetworkBridge {
		return nil
	}
	scope := a.GroupScope(n)
	add := func(label, path string, to uint16, http2 bool) {
		path, _, _ = strings.Cut(scope.Interpolate(path), "?")
		if !strings.HasPrefix(path, "/") {
			path = "/" + path
		}
		e := ExposedPath{a.portInside(scope.Interpolate(label)), path, to, http2}
		if e.Port != 0 && to != 0 && !slices.ContainsFunc(all, func(o ExposedPath) bool { return o.Port == e.Port && o.Path == e.Path }) {
			all = append(all, e)
		}
	}
	for i := range group.Services {
		s := &group.Services[i]
		if s.Connect == nil || s.Connect.SidecarService == nil {
			continue
		}
		own := a.portInside(scope.Interpolate(s.PortLabel))
		if p := s.Connect.SidecarService.Proxy; p != nil {
			if p.LocalServicePort > 0 && p.LocalServicePort <= maxPort {
				own = uint16(p.LocalServicePort)
			}
			if p.Expose != nil {
				for _, e := range p.Expose.Paths {
					add(e.ListenerPort, e.Path, uint16(e.LocalPathPort), e.Protocol == "http2")
				}
			}
		}
		for _, k := range s.Checks {
			if k.Expose && k.PortLabel != "" && k.PortLabel != s.PortLabel {
				add(k.PortLabel, k.Path, own, k.Type == CheckGRPC)
			}
		}
	}
	return all
}

// upstreamVariables are the beginnings of variables that a task has for each upstream, behind NOMAD_ and CLUSTER_.
var upstreamVariables = []string{"UPSTREAM_ADDR_", "UPSTREAM_IP_", "UPSTREAM_PORT_"}

// upstreams adds where the tasks call the services that their group lists, under the names as they are written and as a shell takes them.
func (e environment) upstreams(g *TaskGroup, n *Node) {
	if g == nil {
		return
	}
	for _, u := range g.Upstreams() {
		u = u.interpolated(Scope{env: e.vars, node: n})
		ip, port := u.address(), strconv.Itoa(u.LocalBindPort)
		for _, name := range []string{u.DestinationName, sanitizeEnvName(u.DestinationName)} {
			if name == "" || strings.ContainsAny(name, "=\x00") {
				continue
			}
			e.set("UPSTREAM_ADDR_"+name, net.JoinHostPort(ip, port))
			e.set("UPSTREAM_IP_"+name, ip)
			e.set("UPSTREAM_PORT_"+name, port)
		}
	}
}
