// This file implements the Snapshot queries for allocations, nodes, services and ID prefixes.

package state

import (
	"iter"
	"strings"

	"github.com/tidwall/btree"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/cow"
)

// Alloc returns an allocation, or nil.
func (sn *Snapshot) Alloc(id cluster.ID) *cluster.Allocation {
	return sn.allocs.find(id)
}

// AllocCount returns the number of allocations.
func (sn *Snapshot) AllocCount() int { return sn.allocCount }

// Allocs iterates over all allocations.
func (sn *Snapshot) Allocs() iter.Seq[*cluster.Allocation] { return sn.allocs.all() }

func (sn *Snapshot) inSlots(slots []uint32) iter.Seq[*cluster.Allocation] {
	return func(yield func(*cluster.Allocation) bool) {
		for _, slot := range slots {
			if !yield(sn.allocs.at(slot)) {
				return
			}
		}
	}
}

// AllocsByJob iterates over a job's allocations of all versions, even if the job was purged.
func (sn *Snapshot) AllocsByJob(namespace, id string) iter.Seq[*cluster.Allocation] {
	entry := sn.job(namespace, id)
	if entry == nil {
		return func(func(*cluster.Allocation) bool) {}
	}
	return sn.inSlots(entry.slots)
}

// AllocsByNode iterates over a node's allocations, even if the node was deleted.
func (sn *Snapshot) AllocsByNode(id cluster.ID) iter.Seq[*cluster.Allocation] {
	entry := sn.node(id)
	if entry == nil {
		return func(func(*cluster.Allocation) bool) {}
	}
	return sn.inSlots(entry.slots)
}

// AllocsByEval iterates over the allocations that an evaluation placed.
func (sn *Snapshot) AllocsByEval(id cluster.ID) iter.Seq[*cluster.Allocation] {
	return func(yield func(*cluster.Allocation) bool) {
		eval := sn.Eval(id)
		if eval == nil {
			return
		}
		for a := range sn.AllocsByJob(eval.Namespace, eval.JobID) {
			if a.EvalID == id && !yield(a) {
				return
			}
		}
	}
}

// AllocsByDeployment iterates over the allocations that a deployment placed or updated in place.
func (sn *Snapshot) AllocsByDeployment(id cluster.ID) iter.Seq[*cluster.Allocation] {
	return func(yield func(*cluster.Allocation) bool) {
		d := sn.Deployment(id)
		if d == nil {
			return
		}
		for a := range sn.AllocsByJob(d.Namespace, d.JobID) {
			if a.DeploymentID == id && !yield(a) {
				return
			}
		}
	}
}

// Node returns a node, or nil.
func (sn *Snapshot) Node(id cluster.ID) *cluster.Node {
	if entry := sn.node(id); entry != nil {
		return entry.node
	}
	return nil
}

// Nodes iterates over the nodes, by ID.
func (sn *Snapshot) Nodes() iter.Seq[*cluster.Node] {
	return func(yield func(*cluster.Node) bool) {
		for node := range sn.Usages() {
			if !yield(node) {
				return
			}
		}
	}
}

// Usage is the resources of a node that are used by allocations whose tasks may still run
// (Allocation.Occupies).
type Usage struct {
	Capacity cluster.Capacity
	Ports    cluster.PortSet
	Units    cluster.Units
	// Elsewhere holds the ports used on named host networks, by address.
	Elsewhere cluster.AddressPorts
}

// Usages iterates over the nodes by ID, each with its usage.
func (sn *Snapshot) Usages() iter.Seq2[*cluster.Node, Usage] {
	return func(yield func(*cluster.Node, Usage) bool) {
		for _, number := range sn.nodeNumbers.All() {
			entry := sn.nodes.At(number)
			if entry.node != nil && !yield(entry.node, Usage{entry.used, entry.ports, entry.units, entry.addressPorts}) {
				return
			}
		}
	}
}

// Usage returns the usage of one node, or zero if it does not exist.
func (sn *Snapshot) Usage(id cluster.ID) Usage {
	if entry := sn.node(id); entry != nil {
		return Usage{entry.used, entry.ports, entry.units, entry.addressPorts}
	}
	return Usage{}
}

// Service is a service name with its endpoints.
type Service struct {
	Namespace string
	Name      string                  // as written in jobs; nodes may have to interpolate it
	Index     uint64                  // index of the last change of its endpoints
	endpoints *btree.BTreeG[endpoint] // nil if there are none
	allocs    allocTable
}

// hasPassingEndpoint reports whether the health checks of any endpoint pass.
func (s *Service) hasPassingEndpoint() bool {
	for a, i := range s.Endpoints() {
		if a.Passing>>i&1 != 0 {
			return true
		}
	}
	return false
}

// Endpoints iterates over the service's running allocations, healthy or not, each with the index of
// the service in the group's AllServices.
func (s *Service) Endpoints() iter.Seq2[*cluster.Allocation, int] {
	return func(yield func(*cluster.Allocation, int) bool) {
		if s.endpoints != nil {
			s.endpoints.Scan(func(e endpoint) bool { return yield(s.allocs.at(e.slot), int(e.service)) })
		}
	}
}

// Services iterates over the services of a namespace (or cluster.AllNamespaces) that have an
// endpoint, by namespace and name.
func (sn *Snapshot) Services(namespace string) iter.Seq[*Service] {
	start := serviceKey{namespace: namespace}
	if namespace == cluster.AllNamespaces {
		start = serviceKey{}
	}
	return func(yield func(*Service) bool) {
		for key, entry := range sn.services.From(start) {
			if namespace != cluster.AllNamespaces && key.namespace != namespace {
				return
			}
			if !yield(sn.service(key, entry)) {
				return
			}
		}
	}
}

// ServicesCalled iterates over the services that may have endpoints with the name: the service of
// that name, and all whose names only nodes can interpolate.
func (sn *Snapshot) ServicesCalled(namespace, name string) iter.Seq[*Service] {
	return func(yield func(*Service) bool) {
		if !strings.Contains(name, "${") && !yield(sn.Service(namespace, name)) {
			return
		}
		sn.unresolvedServices(namespace)(yield)
	}
}

// unresolvedServices iterates over the services whose names only nodes can interpolate.
func (sn *Snapshot) unresolvedServices(namespace string) iter.Seq[*Service] {
	return func(yield func(*Service) bool) {
		for key, entry := range sn.services.From(serviceKey{namespace, unresolvedPrefix}) {
			if key.namespace != namespace || !strings.HasPrefix(key.name, unresolvedPrefix) || !yield(sn.service(key, entry)) {
				return
			}
		}
	}
}

// Service returns a service by its name as written in jobs. A service without endpoints is empty.
func (sn *Snapshot) Service(namespace, name string) *Service {
	key := keyOfService(namespace, name)
	entry, ok := sn.services.Get(key)
	if !ok {
		return &Service{Namespace: namespace, Name: name, Index: sn.tables[Services].removed}
	}
	return sn.service(key, entry)
}

// service converts an entry to a Service. A service without a passing endpoint gets the index of
// the services table, because a saved snapshot has no index for it.
func (sn *Snapshot) service(key serviceKey, entry *serviceEntry) *Service {
	s := &Service{key.namespace, key.jobName(), entry.changed, entry.endpoints, sn.allocs}
	if !s.hasPassingEndpoint() {
		s.Index = sn.tables[Services].changed
	}
	return s
}

// idPrefix is a prefix of an ID's text form.
type idPrefix string

// lowestID returns the lowest ID with the prefix. ok is false if no ID can have it.
func (p idPrefix) lowestID() (id cluster.ID, ok bool) {
	const pattern = "00000000-0000-0000-0000-000000000000"
	if len(p) > len(pattern) {
		return id, false
	}
	id, err := cluster.ParseID(string(p) + pattern[len(p):])
	return id, err == nil
}

func (p idPrefix) matches(id cluster.ID) bool { return strings.HasPrefix(id.String(), string(p)) }

// byPrefix returns the values of a table whose ID starts with the text.
func byPrefix[V any](t *cow.Map[cluster.ID, V], text string, keep func(V) bool) []V {
	p := idPrefix(strings.ToLower(text))
	low, ok := p.lowestID()
	if !ok {
		return nil
	}
	var found []V
	for id, value := range t.From(low) {
		if !p.matches(id) {
			break
		}
		if keep(value) {
			found = append(found, value)
		}
	}
	return found
}

// AllocsByPrefix returns the allocations whose ID starts with the text, ignoring case. A prefix of
// eight or more characters is a direct lookup; a shorter one scans all allocations.
func (sn *Snapshot) AllocsByPrefix(text string) []*cluster.Allocation {
	p := idPrefix(strings.ToLower(text))
	low, ok := p.lowestID()
	if !ok {
		return nil
	}
	if len(p) >= 8 {
		if a := sn.allocs.at(sn.allocs.slotOf(low)); a != nil && p.matches(a.ID) {
			return []*cluster.Allocation{a}
		}
		return nil
	}
	var found []*cluster.Allocation
	for a := range sn.Allocs() {
		if hasNibbles(a.ID, low, len(p)) {
			found = append(found, a)
		}
	}
	return found
}

// hasNibbles reports whether the first n < 8 hexadecimal digits of a and b are equal.
func hasNibbles(a, b cluster.ID, n int) bool {
	for i := range n / 2 {
		if a[i] != b[i] {
			return false
		}
	}
	return n%2 == 0 || a[n/2]>>4 == b[n/2]>>4
}

// NodesByPrefix returns the nodes whose ID starts with the text.
func (sn *Snapshot) NodesByPrefix(text string) []*cluster.Node {
	numbers := byPrefix(sn.nodeNumbers, text, func(number uint32) bool { return sn.nodes.At(number).node != nil })
	var nodes []*cluster.Node
	for _, number := range numbers {
		nodes = append(nodes, sn.nodes.At(number).node)
	}
	return nodes
}

// EvalsByPrefix returns the evaluations whose ID starts with the text.
func (sn *Snapshot) EvalsByPrefix(text string) []*cluster.Evaluation {
	return byPrefix(sn.evals, text, func(*cluster.Evaluation) bool { return true })
}

// DeploymentsByPrefix returns the deployments whose ID starts with the text.
func (sn *Snapshot) DeploymentsByPrefix(text string) []*cluster.Deployment {
	return byPrefix(sn.deployments, text, func(*cluster.Deployment) bool { return true })
}
