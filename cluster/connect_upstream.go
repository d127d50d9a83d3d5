// This file resolves Connect upstreams, sidecar ports and exposed paths for an allocation.

package cluster

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Upstreams returns the services that the block makes available on local addresses.
func (c *Connect) Upstreams() []Upstream {
	if c == nil || c.SidecarService == nil || c.SidecarService.Proxy == nil {
		return nil
	}
	return c.SidecarService.Proxy.Upstreams
}

// destinations returns the block's upstreams and the services that its gateway forwards to.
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

// ServiceNames returns the names of the job's services, interpolated as far as is possible without
// an allocation.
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

// Upstreams returns the upstreams of all services in the group.
func (g *TaskGroup) Upstreams() (all []Upstream) {
	for i := range g.Services {
		all = append(all, g.Services[i].Connect.Upstreams()...)
	}
	return all
}

// LocalService is an upstream that an allocation's tasks reach on an address in their own network.
type LocalService struct {
	ServiceName
	At netip.AddrPort // an unspecified IP means every address of the network
}

// loopback is the default address for upstreams and for the local service.
var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// address returns the address that tasks connect to: loopback if the bind address is empty or
// unspecified.
func (u *Upstream) address() string {
	if at, err := netip.ParseAddr(u.LocalBindAddress); u.LocalBindAddress == "" || err == nil && at.IsUnspecified() {
		return loopback.String()
	}
	return u.LocalBindAddress
}

// interpolated returns the upstream with its references resolved.
func (u Upstream) interpolated(s Scope) Upstream {
	u.DestinationName, u.DestinationNamespace, u.LocalBindAddress = s.Interpolate(u.DestinationName), s.Interpolate(u.DestinationNamespace), s.Interpolate(u.LocalBindAddress)
	return u
}

// LocalServices returns the allocation's upstreams, omitting those with an invalid name or address.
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

// serviceName returns the catalog name of a service, by default in the job's namespace.
func (a *Allocation) serviceName(name, namespace string) ServiceName {
	if namespace == "" {
		namespace = a.Namespace()
	}
	return ServiceName{Namespace: lowerASCII(namespace), Service: lowerASCII(name)}
}

// Proxied forwards a port of an allocation's network to the address that its service listens on,
// such as loopback.
type Proxied struct {
	Port uint16
	To   netip.AddrPort
}

// Proxied returns the ports of services with a sidecar_service block. A sidecar would connect to
// them on loopback, so they may listen nowhere else.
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

// portInside returns the port in the allocation's network for a group port label or number, or 0 if
// there is none.
func (a *Allocation) portInside(label string) uint16 {
	own, _ := a.portsFor("")
	if at := slices.IndexFunc(own, func(p AllocatedPort) bool { return p.Label == label }); at >= 0 {
		return uint16(own[at].listenPort())
	}
	number, _ := parsePort(label)
	return uint16(number)
}

// ExposedPath is an HTTP path of a service that is exposed on a separate port.
type ExposedPath struct {
	Port  uint16 // in the allocation's network
	Path  string
	To    uint16 // the port that the service listens on, possibly on loopback only
	HTTP2 bool
}

// ExposedPaths returns the paths that the group's services expose, including those of checks with
// expose set.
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

// upstreamVariables are the prefixes, after NOMAD_ or CLUSTER_, of the variables for each upstream.
var upstreamVariables = []string{"UPSTREAM_ADDR_", "UPSTREAM_IP_", "UPSTREAM_PORT_"}

// upstreams adds the address variables of the group's upstreams, under the literal name and a
// shell-safe name.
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
