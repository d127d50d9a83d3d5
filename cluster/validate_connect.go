// This file validates Connect blocks.

package cluster

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// connect checks a service's connect block.
func (v *serviceValidator) connect(at Path, s *Service, task *Task) {
	m := s.Connect
	if m == nil {
		return
	}
	kinds := 0
	for _, is := range []bool{m.Native, m.SidecarService != nil, m.Gateway != nil} {
		if is {
			kinds++
		}
	}
	v.check(kinds == 1, at, "Consul Connect must be exclusively native, make use of a sidecar, or represent a Gateway: set one of native = true, sidecar_service and gateway")
	v.check(s.Provider != ProviderNomad, at, "Service with provider nomad cannot include Connect blocks; remove provider: service discovery works the same without it")
	if m.Native && task == nil && s.TaskName == "" {
		v.check(len(v.group.Tasks) == 1, at, "Service %s is Connect Native and requires setting the task: set task = \"NAME\" in the service", quote(s.Name))
	}
	v.warn(task != nil && (m.SidecarService != nil || m.Gateway != nil), at, "sidecars and gateways require a group-level service")
	if m.SidecarService != nil && task == nil {
		networks := v.group.Networks
		v.check(len(networks) == 1, at, "Consul Connect sidecars require exactly 1 network, found %d in group %s; use one, with mode = \"bridge\"", len(networks), quote(v.group.Name))
		if len(networks) == 1 {
			mode := networks[0].Mode
			v.check(mode == "bridge" || strings.HasPrefix(mode, "cni/"), at, "Consul Connect sidecar requires bridge network, found %s in group %s; set mode = \"bridge\"", quote(mode), quote(v.group.Name))
		}
		v.sidecar(at.Field("sidecar_service"), m.SidecarService)
	}
	if m.Gateway != nil {
		v.gateway(at.Field("gateway"), m.Gateway)
	}
	v.warn(m.Native, at.Field("native"), "native has no effect: the task gets no service mesh certificates; it is reached like any other service, encrypted between nodes if its group uses network mode \"bridge\"")
	v.unusedProxySettings(at, m)
	if t := m.SidecarTask; t != nil {
		if t.Resources != nil {
			v.sidecarResources(at.Field("sidecar_task").Field("resources"), t.Resources)
		}
		v.check(t.KillTimeout >= 0, at.Field("sidecar_task").Field("kill_timeout"), "KillTimeout must be a positive value, got %s", t.KillTimeout)
		v.delay(at.Field("sidecar_task"), t.ShutdownDelay)
	}
}

// unusedProxySettings warns about sidecar proxy settings. There is no proxy, because nodes route to
// upstreams directly.
func (v *serviceValidator) unusedProxySettings(at Path, m *Connect) {
	var places []Path
	var parts []string
	idle := func(inherited bool, at Path, field string) {
		if inherited {
			places = append(places, at.Field(field))
			if !slices.Contains(parts, field) {
				parts = append(parts, field)
			}
		}
	}
	idle(m.SidecarTask != nil, at, "sidecar_task")
	if s := m.SidecarService; s != nil {
		at := at.Field("sidecar_service")
		idle(len(s.Tags) > 0, at, "tags")
		idle(s.Port != "", at, "port")
		idle(len(s.Meta) > 0, at, "meta")
		if p := s.Proxy; p != nil {
			at := at.Field("proxy")
			idle(len(p.Config) > 0, at, "config")
			for i, u := range p.Upstreams {
				idle(len(u.Config) > 0, at.Index("upstreams", i), "config")
				idle(u.MeshGateway != nil, at.Index("upstreams", i), "mesh_gateway")
			}
		}
	}
	if len(places) > 0 {
		v.warn(true, places[0], "no effect: %s; there is no proxy to configure, because nodes route to upstreams directly", strings.Join(parts, ", "))
	}
}

// unusedListenerSettings warns about gateway listener settings that have no effect.
func (v *serviceValidator) unusedListenerSettings(at Path, g *IngressGateway) {
	const encrypts = "no effect: the gateway does not serve TLS; terminate TLS in front of it"
	v.warn(g.TLS != nil && (g.TLS.Enabled || g.TLS.SDS != nil), at.Field("tls"), encrypts)
	for i, l := range g.Listeners {
		path := at.Index("listener", i)
		v.warn(len(l.Services) > 1 && (l.Protocol == "" || l.Protocol == "tcp"), path, "only the first service receives connections: set protocol = \"http\" to route by host name")
		for k, s := range l.Services {
			path := path.Index("service", k)
			v.warn(s.TLS != nil, path.Field("tls"), encrypts)
			v.warn(s.MaxConnections+s.MaxPendingRequests+s.MaxConcurrentRequests > 0, path, "no effect: max_connections, max_pending_requests, max_concurrent_requests; the gateway does not limit traffic")
		}
	}
}

// sidecarResources checks the resources of a sidecar task, which can be left unset.
func (v *serviceValidator) sidecarResources(at Path, r *Resources) {
	inherited := *r
	if inherited.CPU == 0 && inherited.Cores == 0 {
		inherited.CPU = 1
	}
	v.resources(at, &inherited)
}

func (v *serviceValidator) sidecar(at Path, s *SidecarService) {
	if s.Proxy == nil {
		return
	}
	at = at.Field("proxy")
	for i, u := range s.Proxy.Upstreams {
		path := at.Index("upstreams", i)
		v.warn(u.DestinationName == "", path, "an upstream without destination_name has no effect")
		v.check(u.LocalBindPort >= 0 && u.LocalBindPort <= maxPort, path.Field("local_bind_port"), "Port %d is not between 0 and 65535", u.LocalBindPort)
		v.upstream(path, &u)
	}
	v.warn(s.Proxy.TransparentProxy != nil, at.Field("transparent_proxy"), "transparent_proxy redirects no traffic: NAME.virtual.consul works without it, on port 80 and the service's own port, and `cluster service deny` replaces Consul's intentions")
	if s.Proxy.Expose != nil {
		for i, e := range s.Proxy.Expose.Paths {
			path := at.Field("expose").Index("path", i)
			v.check(e.LocalPathPort >= 0 && e.LocalPathPort <= maxPort, path.Field("local_path_port"), "Port %d is not between 0 and 65535", e.LocalPathPort)
			v.warn(!strings.HasPrefix(e.Path, "/"), path.Field("path"), "path must start with /")
		}
	}
}

// upstream warns about settings that make an upstream unreachable or have no effect.
func (v *serviceValidator) upstream(at Path, u *Upstream) {
	v.warn(u.LocalBindPort == 0 && u.DestinationName != "", at, "upstream %s is unreachable: set local_bind_port to the port that tasks connect to", quote(u.DestinationName))
	if u.LocalBindAddress != "" && !strings.Contains(u.LocalBindAddress, "${") {
		ip, err := netip.ParseAddr(u.LocalBindAddress)
		v.warn(err != nil || !ip.Is4(), at.Field("local_bind_address"), "the upstream cannot listen on %s: use an IPv4 address, such as 127.0.0.1", quote(u.LocalBindAddress))
	}
	v.warn(u.LocalBindSocketPath != "", at.Field("local_bind_socket_path"), "no socket is created: set local_bind_port and connect to that port")
	v.warn(u.DestinationType != "" && u.DestinationType != "service", at.Field("destination_type"), "destination_type = %s has no effect: destination_name is treated as a service name", quote(u.DestinationType))
	for _, other := range []struct{ field, value string }{{"destination_peer", u.DestinationPeer}, {"destination_partition", u.DestinationPartition}, {"datacenter", u.Datacenter}} {
		v.warn(other.value != "", at.Field(other.field), "%s has no effect: the upstream routes to all of the service's allocations in this cluster", other.field)
	}
}

// listensAt returns the port label or service name for which a task listens on the port in the
// allocation's own network, or "".
func (g *TaskGroup) listensAt(port int) string {
	if port == 0 || !g.OwnNetwork() {
		return ""
	}
	for _, n := range g.Networks {
		for _, p := range slices.Concat(n.ReservedPorts, n.DynamicPorts) {
			if p.To == port || p.To <= 0 && p.Value == port {
				return p.Label
			}
		}
	}
	for i := range g.Services {
		if number, err := parsePort(g.Services[i].PortLabel); err == nil && int(number) == port {
			return g.Services[i].Name
		}
	}
	return ""
}

// upstreams checks that no two upstreams of a group bind the same address.
func (v *validator) upstreams(at Path, g *TaskGroup) {
	seen := map[string]string{}
	for i := range g.Services {
		s := &g.Services[i]
		if s.Connect == nil || s.Connect.SidecarService == nil || s.Connect.SidecarService.Proxy == nil {
			continue
		}
		for _, u := range s.Connect.SidecarService.Proxy.Upstreams {
			address := fmt.Sprintf("%s:%d", u.LocalBindAddress, u.LocalBindPort)
			other, taken := seen[address]
			v.check(!taken || u.LocalBindPort == 0, at.Index("service", i), "Consul Connect services %s and %s use the same address for upstreams (%s)", quote(other), quote(s.Name), quote(address))
			seen[address] = s.Name
			label := g.listensAt(u.LocalBindPort)
			v.warn(label != "", at.Index("service", i), "upstream %s uses port %d, which a task also listens on for %s, so one of them will fail; choose another local_bind_port", quote(u.DestinationName), u.LocalBindPort, quote(label))
		}
	}
}

func (v *serviceValidator) gateway(at Path, g *ConnectGateway) {
	kinds := 0
	for _, is := range []bool{g.Ingress != nil, g.Terminating != nil, g.Mesh != nil} {
		if is {
			kinds++
		}
	}
	v.check(kinds == 1, at, "One Consul Gateway Configuration must be set: use one of ingress, terminating and mesh")
	v.warn(g.Terminating != nil, at.Field("terminating"), "a terminating gateway has no effect: tasks connect to external services directly; remove it and give the tasks the external address")
	v.warn(g.Mesh != nil, at.Field("mesh"), "a mesh gateway has no effect: nodes connect to each other directly; remove it")
	if g.Ingress != nil {
		path := at.Field("ingress")
		v.check(v.group.networkMode() == NetworkBridge, path, "an ingress gateway requires a bridge network; set mode = \"bridge\" in the group's network, and map a port to the listener")
		v.unusedListenerSettings(path, g.Ingress)
		v.check(len(g.Ingress.Listeners) > 0, path, "Consul Ingress Gateway requires at least one listener")
		for i, l := range g.Ingress.Listeners {
			where := path.Index("listener", i)
			v.check(l.Port > 0 && l.Port <= maxPort, where, "Consul Ingress Gateway listener requires valid port, got %d", l.Port)
			v.check(len(l.Services) > 0, where, "Consul Ingress Gateway listener requires one or more services")
			for k, s := range l.Services {
				v.check(s.Name != "", where.Index("service", k), "Consul Ingress Gateway service requires a name")
			}
		}
	}
	if g.Terminating != nil {
		path := at.Field("terminating")
		v.check(len(g.Terminating.Services) > 0, path, "Consul Terminating Gateway requires at least one service")
		for i, s := range g.Terminating.Services {
			where := path.Index("service", i)
			v.check(s.Name != "", where, "Linked service requires a name")
			v.check((s.CertFile == "") == (s.KeyFile == ""), where, "Linked service TLS Cert and Key must both be set")
		}
	}
}
