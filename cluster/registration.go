// This file derives service registrations and gossip endpoints from an allocation.

package cluster

import (
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"
)

// Registrations returns the allocation's current service registrations (see Registered), healthy or
// not, with names, tags, meta and addresses interpolated. If n is nil, registrations whose address
// depends on the node are omitted.
func Registrations(a *Allocation, n *Node) []ServiceRegistration {
	return a.registrations(n, func(int) bool { return true })
}

// Registration returns the registration of the allocation's service with that index, or false if it
// has none.
func (a *Allocation) Registration(n *Node, number int) (ServiceRegistration, bool) {
	found := a.registrations(n, func(i int) bool { return i == number })
	if len(found) == 0 {
		return ServiceRegistration{}, false
	}
	return found[0], true
}

// registrationPrefix starts the ID of a registration, and is followed by that of its allocation.
const registrationPrefix = "_nomad-task-"

// AttributeDeregister marks nodes that obey AllocationExtra.Deregistered.
const AttributeDeregister = "cluster.service_delete"

// RegistrationAlloc returns the allocation in the ID of a registration, or zero if it has none.
func RegistrationAlloc(id string) ID {
	const uuidLength = 36
	rest, ok := strings.CutPrefix(id, registrationPrefix)
	alloc, err := ParseID(rest[:min(len(rest), uuidLength)])
	if !ok || err != nil {
		return ID{}
	}
	return alloc
}

// FindRegistration returns the index of the service whose current registration has the ID.
func (a *Allocation) FindRegistration(n *Node, id string) (number int, found bool) {
	for number := range a.Group().AllServices() {
		if r, ok := a.Registration(n, number); ok && r.ID == id {
			return number, true
		}
	}
	return 0, false
}

func (a *Allocation) registrations(n *Node, want func(i int) bool) []ServiceRegistration {
	registered := a.Registered()
	if registered == 0 {
		return nil
	}
	var all []ServiceRegistration
	a.eachService(n, func(i int, s *Service, owner string, scope func() Scope) {
		if !hasServiceBit(registered, i) || !want(i) {
			return
		}
		if r := a.registration(s, owner, scope(), n); r.Address != "" {
			r.Passing, r.Meta, r.Weights = hasServiceBit(a.Passing, i), s.metaOf(a, scope()), s.Weights
			all = append(all, r)
		}
	})
	return all
}

// Registered returns a bit for each registered service, in the order of TaskGroup.AllServices.
// Services are registered while the allocation is desired and running, and a task's services while
// that task is running, unless a user deleted the registration.
func (a *Allocation) Registered() uint64 {
	group := a.Group()
	if group == nil || a.ServerTerminal() || a.ClientStatus != ClientRunning {
		return 0
	}
	bits, next := a.Passing, len(group.Services)
	bits |= bitRange(0, next)
	for i := range group.Tasks {
		task := &group.Tasks[i]
		if state := a.Task(task.Name); state != nil && state.State == TaskRunning {
			bits |= bitRange(next, len(task.Services))
		}
		next += len(task.Services)
	}
	return bits &^ a.Details().Deregistered
}

// bitRange returns a mask of n bits starting at first, truncated to 64 bits.
func bitRange(first, n int) uint64 { return (1<<n - 1) << first }

// Endpoints returns the gossip endpoints of an allocation, healthy or not, and none for a terminal
// allocation. passing has a bit for each service, in the order of TaskGroup.AllServices. Endpoints
// whose address is not an IP address are omitted.
func Endpoints(a *Allocation, n *Node, passing uint64) []Endpoint {
	return a.WeightedEndpoints(n, passing, 0)
}

// WeightedEndpoints is like [Endpoints]. The services with a bit in warning have a check in the
// warning state, and get their warning weight.
func (a *Allocation) WeightedEndpoints(n *Node, passing, warning uint64) []Endpoint {
	if a.Terminal() {
		return nil
	}
	passing &^= a.Details().Deregistered // the endpoint stays, because network policy identifies callers by it
	var all []Endpoint
	a.eachService(n, func(i int, s *Service, owner string, scope func() Scope) {
		names := scope()
		r := a.registration(s, owner, names, n)
		address, err := netip.ParseAddr(r.Address)
		if err != nil {
			return
		}
		e := Endpoint{Alloc: a.ID, Namespace: r.Namespace, Service: r.ServiceName, Tags: r.Tags,
			Address: address.Unmap(), Port: uint16(r.Port), Passing: hasServiceBit(passing, i), Inner: a.innerAddr(s, owner, names, n)}
		e.Weight = s.Weights.endpointWeight(hasServiceBit(warning, i))
		if HasIngressTags(r.Tags) {
			e.Outside = &IngressTarget{Job: a.JobID(), Group: a.Group().Name, Age: a.Job.CreateIndex}
			if ports, _ := a.portsFor(owner); !e.Inner.IsValid() {
				if at := slices.IndexFunc(ports, func(p AllocatedPort) bool { return p.Label == names.Interpolate(s.PortLabel) }); at >= 0 && ports[at].To > 0 {
					e.Outside.To = uint16(ports[at].To)
				}
			}
		}
		all = append(all, e)
	})
	markSecondary(all)
	return all
}

// markSecondary marks all ports of a service name but one: port 80, or else the first.
func markSecondary(all []Endpoint) {
	if len(all) < 2 {
		return
	}
	primary := map[string]netip.AddrPort{}
	for i := range all {
		name, at := lowerASCII(all[i].Service), all[i].bridgeAddr()
		if primary[name].Port() == 0 || at.Port() == 80 {
			primary[name] = at
		}
	}
	for i := range all {
		at := all[i].bridgeAddr()
		all[i].Secondary = at.Port() != 0 && at != primary[lowerASCII(all[i].Service)]
	}
}

// innerAddr returns the service's address in the allocation's own network, or zero if there is no
// such network. The port is 0 if the service has none.
func (a *Allocation) innerAddr(s *Service, owner string, scope Scope, n *Node) netip.AddrPort {
	if s.Address != "" || !a.Group().OwnNetwork() {
		return netip.AddrPort{}
	}
	text, port := a.AddressOf(AddressAlloc, owner, scope.Interpolate(s.PortLabel), n)
	address, err := netip.ParseAddr(text)
	if err != nil {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(address.Unmap(), uint16(port))
}

// hasServiceBit reports whether the bit for service i is set. It is false beyond 64 services.
func hasServiceBit(passing uint64, i int) bool { return i < 64 && passing&(1<<i) != 0 }

// eachService calls f with the index of each service of the group, and then of its tasks. The
// interpolation scope is built on first use.
func (a *Allocation) eachService(n *Node, f func(i int, s *Service, owner string, scope func() Scope)) {
	group := a.Group()
	if group == nil {
		return
	}
	number := 0
	each := func(services []Service, owner string, scope func() Scope) {
		scope = sync.OnceValue(scope)
		for i := range services {
			f(number, &services[i], owner, scope)
			number++
		}
	}
	each(group.Services, "group-"+group.Name, func() Scope { return a.GroupScope(n) })
	for i := range group.Tasks {
		task := &group.Tasks[i]
		each(task.Services, task.Name, func() Scope { return a.TaskScope(n, task.Name, TaskDirs{}) })
	}
}

func (a *Allocation) registration(s *Service, owner string, scope Scope, n *Node) ServiceRegistration {
	r := ServiceRegistration{
		ServiceName: scope.Interpolate(s.Name),
		Namespace:   a.Namespace(),
		NodeID:      a.NodeID,
		JobID:       a.JobID(),
		AllocID:     a.ID,
		CreateIndex: a.CreateIndex,
		ModifyIndex: a.ModifyIndex,
	}
	tags := s.tagsOf(a)
	r.Tags = make([]string, len(tags))
	for i, tag := range tags {
		r.Tags[i] = scope.Interpolate(tag)
	}
	if n != nil {
		r.Datacenter = n.Datacenter
	}
	label := scope.Interpolate(s.PortLabel)
	r.Address, r.Port = a.AddressOf(s.AddressMode, owner, label, n)
	if address := scope.Interpolate(s.Address); address != "" {
		r.Address = address
	}
	r.ID = fmt.Sprintf("%s%s-%s-%s-%s", registrationPrefix, a.ID, owner, r.ServiceName, label)
	return r
}

// CanaryTag is added to a canary's tags if its service has no canary_tags.
const CanaryTag = "canary"

// tagsOf returns the service's tags for the allocation.
func (s *Service) tagsOf(a *Allocation) []string {
	switch {
	case !a.Canary():
		return s.Tags
	case len(s.CanaryTags) > 0:
		return s.CanaryTags
	}
	return append(slices.Clip(s.Tags), CanaryTag)
}

// metaOf returns the service's meta for the allocation, with keys and values interpolated.
func (s *Service) metaOf(a *Allocation, scope Scope) map[string]string {
	meta := s.Meta
	if a.Canary() && len(s.CanaryMeta) > 0 {
		meta = s.CanaryMeta
	}
	if len(meta) == 0 {
		return nil
	}
	resolved := make(map[string]string, len(meta))
	for _, key := range slices.Sorted(maps.Keys(meta)) { // two keys can resolve to the same one
		resolved[scope.Interpolate(key)] = scope.Interpolate(meta[key])
	}
	return resolved
}

// endpointWeight returns the value for Endpoint.Weight. w can be nil.
func (w *ServiceWeights) endpointWeight(warning bool) uint16 {
	if w == nil {
		return 0
	}
	weight := w.Passing
	if warning {
		weight = w.Warning
	}
	if weight <= 1 {
		return 0
	}
	return uint16(min(weight, math.MaxUint16))
}

// PortAddress returns the address and port at which other hosts reach a port label. A label can
// also be a host port number; for an unknown label the port is 0. The address is "" if the node is
// unknown.
func (a *Allocation) PortAddress(label string, n *Node) (string, int) {
	at := slices.IndexFunc(a.Ports, func(p AllocatedPort) bool { return p.Label == label })
	if at >= 0 {
		return a.Ports[at].address(n), int(a.Ports[at].Value)
	}
	number, _ := parsePort(label) // 0 if it is not a number
	if n == nil {
		return "", int(number)
	}
	return n.Address(), int(number)
}
