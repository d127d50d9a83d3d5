// This file defines the service catalog, from which DNS is served.

package cluster

import (
	"cmp"
	"net/netip"
	"slices"
)

// Catalog is one node's view of the services in the cluster, indexed by name and address for
// service discovery. It is immutable and safe for concurrent use. Callers must not modify the
// results, and lookups do not allocate.
//
// An endpoint is returned if its checks pass, its node is alive in gossip, and the leader has not
// marked the node down. If that leaves a name empty, passing endpoints of suspect nodes are
// returned instead, so that a partitioned node does not lose every name. Endpoints are therefore
// hidden on the first sign of failure, whereas allocations are rescheduled on the last: hiding is
// cheap, and one packet undoes it.
type Catalog struct {
	services    map[ServiceName]*serviceEntry
	namespaces  map[string]bool
	nodes       map[string]*nodeEntry // by name and by ID
	addresses   map[netip.Addr]*addressEntry
	ingresses   nodeEntry
	all         []CatalogEndpoint // endpoints of nodes that are not gone, ordered by node
	datacenters map[string][]ID   // the sorted nodes, by lowercase datacenter
	networks    map[NetworkName][]CatalogNetworkEndpoint
	domains     map[NetworkDomain][]string // the namespaces in each
	nodePorts   []CatalogNetworkEndpoint
	withoutVIPs *Catalog // the catalog that WithVIPs was called on; nil in any other
}

// ServiceName selects the endpoints of a service. All fields are lowercase.
type ServiceName struct {
	Namespace string
	Service   string
	Tag       string // "" selects all endpoints
}

// CatalogEndpoint is an endpoint with its node.
type CatalogEndpoint struct {
	Endpoint
	Node        ID
	NodeName    string
	NodeAddress netip.Addr
}

// serviceEntry holds the endpoints of one name. Those of suspect nodes are hidden.
type serviceEntry struct{ visible, hidden []*CatalogEndpoint }

type nodeEntry struct{ visible, hidden []netip.Addr }

type addressEntry struct {
	nodes    []string
	services []ServiceName
}

// maxAddressServices limits the services that a reverse lookup returns for one address.
const maxAddressServices = 8

// visibility determines whether a node's endpoints are returned.
type visibility uint8

const (
	nodeVisible visibility = iota
	nodeSuspect            // suspect: dead in gossip, or marked down by the leader, but not both
	nodeGone               // both, or the node has left
)

// NewCatalog builds the catalog from the members, in any order. It keeps references to their
// records, but not to the slice.
//
// The list of down nodes comes from the server with the newest state, even if that server is dead:
// a committed decision holds until a newer state replaces it, and that state no longer lists a node
// that has returned.
func NewCatalog(members []Member) *Catalog {
	ordered := make([]*Member, len(members))
	endpoints := 0
	for i := range members {
		ordered[i] = &members[i]
		endpoints += len(members[i].Endpoints)
	}
	slices.SortStableFunc(ordered, func(a, b *Member) int { return a.Node.Compare(b.Node) })
	c := &Catalog{
		services:    make(map[ServiceName]*serviceEntry, endpoints/4),
		namespaces:  map[string]bool{DefaultNamespace: true},
		nodes:       make(map[string]*nodeEntry, 2*len(members)),
		addresses:   make(map[netip.Addr]*addressEntry, 2*len(members)),
		datacenters: map[string][]ID{},
	}
	down := downNodes(ordered)
	all := make([]CatalogEndpoint, 0, endpoints)
	for _, m := range ordered {
		c.addNode(m, m.visibility(down))
		c.addNetworkEndpoints(m, m.visibility(down))
	}
	for _, m := range ordered {
		vis := m.visibility(down)
		name := lowerASCII(m.Name)
		for i := range m.Endpoints {
			all = append(all, CatalogEndpoint{m.Endpoints[i], m.Node, name, m.Address})
			c.addEndpoint(&all[len(all)-1], vis)
		}
		if vis == nodeGone {
			all = all[:len(all)-len(m.Endpoints)]
		}
	}
	c.all = all
	return c
}

// downNodes returns the sorted down list of the first server with the newest state. DNS therefore
// agrees with the leader within one gossip round, without querying a server.
func downNodes(ordered []*Member) []ID {
	var best *Member
	for _, m := range ordered {
		if m.Server && (best == nil || cmp.Or(cmp.Compare(m.Epoch, best.Epoch), cmp.Compare(m.Index, best.Index)) > 0) {
			best = m
		}
	}
	if best == nil {
		return nil
	}
	return slices.SortedFunc(slices.Values(best.Down), ID.Compare)
}

func (m *Member) visibility(down []ID) visibility {
	_, isDown := slices.BinarySearchFunc(down, m.Node, ID.Compare)
	alive := m.State == MemberAlive
	switch {
	case m.Left || m.State == MemberLeft || isDown && !alive:
		return nodeGone
	case isDown || !alive:
		return nodeSuspect
	}
	return nodeVisible
}

func (c *Catalog) addNode(m *Member, vis visibility) {
	switch at := m.Ingress; {
	case !at.IsValid():
	case vis == nodeVisible && !slices.Contains(c.ingresses.visible, at):
		c.ingresses.visible = append(c.ingresses.visible, at)
	case vis == nodeSuspect && !slices.Contains(c.ingresses.hidden, at):
		c.ingresses.hidden = append(c.ingresses.hidden, at)
	}
	datacenter := lowerASCII(m.Datacenter)
	c.datacenters[datacenter] = append(c.datacenters[datacenter], m.Node)
	name := lowerASCII(m.Name)
	keys := []string{m.Node.String(), name}
	if name == "" {
		keys = keys[:1]
	}
	for _, key := range keys {
		o := c.nodes[key]
		if o == nil {
			o = &nodeEntry{}
			c.nodes[key] = o
		}
		switch {
		case !m.Address.IsValid():
		case vis == nodeVisible:
			o.visible = append(o.visible, m.Address)
		case vis == nodeSuspect:
			o.hidden = append(o.hidden, m.Address)
		}
	}
	if m.Address.IsValid() && vis != nodeGone {
		at := c.address(m.Address)
		at.nodes = append(at.nodes, cmp.Or(name, keys[0]))
	}
}

func (c *Catalog) address(a netip.Addr) *addressEntry {
	at := c.addresses[a]
	if at == nil {
		at = &addressEntry{}
		c.addresses[a] = at
	}
	return at
}

func (c *Catalog) addEndpoint(e *CatalogEndpoint, vis visibility) {
	name := ServiceName{Namespace: lowerASCII(e.Namespace), Service: lowerASCII(e.Service)}
	c.namespaces[name.Namespace] = true
	c.addTo(name, e, vis)
	for _, tag := range e.Tags {
		if tag != "" {
			c.addTo(ServiceName{name.Namespace, name.Service, lowerASCII(tag)}, e, vis)
		}
	}
	if !e.Address.IsValid() || vis == nodeGone {
		return
	}
	at := c.address(e.Address)
	if len(at.nodes) == 0 && len(at.services) < maxAddressServices && !slices.Contains(at.services, name) {
		at.services = append(at.services, name)
	}
}

// addTo registers the name, and adds the endpoint to it if the endpoint is usable.
func (c *Catalog) addTo(name ServiceName, e *CatalogEndpoint, vis visibility) {
	o := c.services[name]
	if o == nil {
		o = &serviceEntry{}
		c.services[name] = o
	}
	switch {
	case !e.Passing || !e.Address.IsValid():
	case vis == nodeVisible:
		o.visible = appendOnce(o.visible, e)
	case vis == nodeSuspect:
		o.hidden = appendOnce(o.hidden, e)
	}
}

// appendOnce appends the endpoint unless a duplicate tag has just added it.
func appendOnce(to []*CatalogEndpoint, e *CatalogEndpoint) []*CatalogEndpoint {
	if n := len(to); n > 0 && to[n-1] == e {
		return to
	}
	return append(to, e)
}

// Service returns the usable endpoints of a name, ordered by node. known reports whether any node
// has an endpoint with that name, passing or not.
func (c *Catalog) Service(name ServiceName) (endpoints []*CatalogEndpoint, known bool) {
	o := c.services[name]
	if o == nil {
		return nil, false
	}
	if len(o.visible) == 0 {
		return o.hidden, true
	}
	return o.visible, true
}

// Namespace reports whether any endpoint is in the namespace. The name must be lowercase.
func (c *Catalog) Namespace(name string) bool { return c.namespaces[name] }

// Node returns the addresses of the nodes with the given lowercase name or ID, except nodes that
// are down or have left. known reports whether such a node exists.
func (c *Catalog) Node(name string) (addresses []netip.Addr, known bool) {
	o := c.nodes[name]
	if o == nil {
		return nil, false
	}
	if len(o.visible) == 0 {
		return o.hidden, true
	}
	return o.visible, true
}

// Address does a reverse lookup. It returns the nodes with that address, or else some of the
// services with an endpoint there. known is false if the address is not in the cluster.
func (c *Catalog) Address(a netip.Addr) (nodes []string, services []ServiceName, known bool) {
	at := c.addresses[a]
	if at == nil {
		return nil, nil, false
	}
	return at.nodes, at.services, true
}

// lowerASCII is strings.ToLower for ASCII only, which is how DNS compares names.
func lowerASCII(s string) string {
	for i := range len(s) {
		if s[i] >= 'A' && s[i] <= 'Z' {
			b := []byte(s)
			for j := i; j < len(b); j++ {
				if b[j] >= 'A' && b[j] <= 'Z' {
					b[j] += 'a' - 'A'
				}
			}
			return string(b)
		}
	}
	return s
}
