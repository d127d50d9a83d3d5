// Package netaliases decides what the host names in named networks resolve to, and which allocations
// receive the connections to an alias. It is pure logic, for the networks of one node's allocations.
//
// An alias resolves to a virtual IP, so that a client that caches the address survives updates and
// failover. An allocation that has the alias itself gets real addresses instead, because programs
// bind to their own name. So do all clients if a member asks for DNS round robin.
//
// An alias that has an alias block follows the rules of a Service in Kubernetes instead: it leads only to
// ready members, and is the same for all clients. A domain adds the networks of other namespaces.
package netaliases

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/text/allochost"
)

// Input is what a node knows about named networks.
type Input struct {
	Self    cluster.ID
	Catalog *cluster.Catalog
	// Local holds the memberships of this node's allocations, each allocation's in the order of its
	// attach blocks. It replaces the catalog's entries for Self, which can be behind.
	Local    []cluster.NetworkEndpoint
	Declared []cluster.NetworkAlias // the aliases in registered jobs
	// DeclaredBlocks holds the alias blocks in registered jobs, those of older jobs first.
	DeclaredBlocks []cluster.DeclaredAliasBlock
}

// Table holds the networks that have a member on this node, and those that share a domain with such a
// member. It is safe for concurrent use, except for SetVirtualIPs.
type Table struct {
	networks map[cluster.NetworkName]*network
	clients  map[netip.Addr]*Client
	domains  map[cluster.NetworkDomain]map[string]*network // by namespace
}

type network struct {
	name      cluster.NetworkName
	aliases   map[string]*alias
	hosts     map[string][]netip.Addr // by short allocation ID and by host name
	members   map[netip.Addr]cluster.ID
	addresses []netip.Addr  // the keys of members
	fixed     []fixedMember // the best rank first
	endpoints []*cluster.NetworkEndpoint
	isLocal   bool // it has a member on this node
}

// fixedMember is a member that has a fixed address.
type fixedMember struct {
	fixed, actual netip.Addr
	rank          int
}

type alias struct {
	virtualIP netip.Addr   // zero if it has none
	running   []netip.Addr // one address for each running member
	backends  []netip.Addr // the members with the best rank
	rank      int
	idle      []netip.Addr // the members that are starting or stopping
	dnsrr     bool         // a member asks for DNS round robin

	members []aliasMember
	domains []string // those of its members and jobs

	// These merge all its alias blocks.
	hasBlock, headless, allPorts bool
	ports                        []cluster.PublishedPort
}

// New returns the table for the input. It keeps references to the endpoints.
func New(in Input) *Table {
	t := &Table{networks: map[cluster.NetworkName]*network{}, clients: map[netip.Addr]*Client{}, domains: map[cluster.NetworkDomain]map[string]*network{}}
	for i := range in.Local {
		e := &in.Local[i]
		if len(e.Addresses) == 0 {
			continue
		}
		n := t.network(e.NetworkName(), in)
		n.isLocal = true
		n.add(e, false)
		if e.Domain != "" {
			t.joinDomain(cluster.NetworkDomain{Name: e.Network, Domain: e.Domain}, n, in)
		}
		c := t.clients[e.Addresses[0]]
		if c == nil {
			c = &Client{table: t, address: e.Addresses[0]}
			for _, a := range e.Addresses {
				t.clients[a] = c
			}
		}
		c.attachments = append(c.attachments, attachment{n, e})
	}
	for _, d := range in.DeclaredBlocks {
		if namespaces := t.domains[cluster.NetworkDomain{Name: d.Network.Name, Domain: d.Domain}]; namespaces != nil {
			namespaces[d.Network.Namespace] = t.network(d.Network, in)
		}
		if n := t.networks[d.Network]; n != nil {
			n.alias(d.Alias.Name).addDomain(d.Domain)
			n.alias(d.Alias.Name).addBlock(d.Alias)
		}
	}
	for _, d := range in.Declared {
		if n := t.networks[d.Network]; n != nil {
			n.alias(d.Alias)
		}
	}
	for _, n := range t.networks {
		lists.Sort(n.addresses, netip.Addr.Compare)
		lists.Sort(n.fixed, func(a, b fixedMember) int { return cmp.Or(b.rank-a.rank, a.actual.Compare(b.actual)) })
		for _, a := range n.aliases {
			lists.Sort(a.running, netip.Addr.Compare)
			lists.Sort(a.backends, netip.Addr.Compare)
			if a.hasBlock {
				a.backends = addressesOf(best(a.members, nil))
			}
		}
	}
	return t
}

// joinDomain adds a local network to a domain, and the networks of all namespaces that have members in it.
func (t *Table) joinDomain(domain cluster.NetworkDomain, local *network, in Input) {
	if t.domains[domain] == nil {
		t.domains[domain] = map[string]*network{}
		for _, namespace := range in.Catalog.DomainNamespaces(domain) {
			t.domains[domain][namespace] = t.network(cluster.NetworkName{Namespace: namespace, Name: domain.Name}, in)
		}
	}
	t.domains[domain][local.name.Namespace] = local
}

// network returns one of the table's networks. It adds a missing one with its members on other nodes.
func (t *Table) network(name cluster.NetworkName, in Input) *network {
	if n := t.networks[name]; n != nil {
		return n
	}
	n := &network{name: name, aliases: map[string]*alias{}, hosts: map[string][]netip.Addr{}, members: map[netip.Addr]cluster.ID{}}
	for _, e := range in.Catalog.NetworkEndpoints(name) {
		if e.Node != in.Self && len(e.Addresses) > 0 {
			n.add(e.NetworkEndpoint, e.Suspect)
		}
	}
	t.networks[name] = n
	return n
}

func (n *network) alias(name string) *alias {
	if n.aliases[name] == nil {
		n.aliases[name] = &alias{}
	}
	return n.aliases[name]
}

func (a *alias) addDomain(domain string) {
	if domain != "" && !slices.Contains(a.domains, domain) {
		a.domains = append(a.domains, domain)
	}
}

// add adds a member. As for services, members on suspect nodes are backends only if there are no
// others.
func (n *network) add(e *cluster.NetworkEndpoint, suspect bool) {
	for _, a := range e.Addresses {
		n.members[a], n.addresses = e.Alloc, append(n.addresses, a)
	}
	n.endpoints = append(n.endpoints, e)
	address := e.Addresses[0]
	n.hosts[e.Alloc.Short()], n.hosts[allochost.Name(e.Alloc)] = e.Addresses[:1], e.Addresses[:1]
	if e.Hostname != "" && e.Hostname != e.Alloc.Short() && e.Hostname != allochost.Name(e.Alloc) {
		n.hosts[e.Hostname] = append(n.hosts[e.Hostname], address)
	}
	rank := int(min(e.Readiness, cluster.NetworkReady))
	if !suspect {
		rank += int(cluster.NetworkReady)
	}
	if e.Fixed.Is4() && address.Is4() {
		n.fixed = append(n.fixed, fixedMember{e.Fixed, address, rank})
	}
	for _, block := range e.Blocks {
		a := n.alias(block.Name)
		a.addDomain(e.Domain)
		a.addBlock(block)
		a.members = append(a.members, aliasMember{e, block, suspect})
		if e.Readiness != cluster.NetworkClientOnly {
			a.running = append(a.running, address)
		}
	}
	for _, name := range e.Aliases {
		a := n.alias(name)
		a.addDomain(e.Domain)
		a.members = append(a.members, aliasMember{e, cluster.PublishedAlias{Name: name}, suspect})
		a.dnsrr = a.dnsrr || e.DNSRR
		if e.Readiness == cluster.NetworkClientOnly {
			a.idle = append(a.idle, address)
			continue
		}
		a.running = append(a.running, address)
		if rank > a.rank {
			a.rank, a.backends = rank, nil
		}
		if rank == a.rank {
			a.backends = append(a.backends, address)
		}
	}
}

// Aliases returns the aliases that need a virtual IP in order, including those without members.
func (t *Table) Aliases() (all []cluster.NetworkAlias) {
	for _, n := range t.networks {
		for name, a := range n.aliases {
			if !a.headless && (n.isLocal || len(a.domains) > 0) {
				all = append(all, cluster.NetworkAlias{Network: n.name, Alias: name})
			}
		}
	}
	lists.Sort(all, cluster.NetworkAlias.Compare)
	return all
}

// SetVirtualIPs sets the address of each alias. An alias for which address returns the zero value
// resolves to its backends.
func (t *Table) SetVirtualIPs(address func(cluster.NetworkAlias) netip.Addr) {
	for _, n := range t.networks {
		for name, a := range n.aliases {
			if !a.headless {
				a.virtualIP = address(cluster.NetworkAlias{Network: n.name, Alias: name})
			}
		}
	}
}

// Members returns the sorted addresses of each local network's members, whatever their readiness.
func (t *Table) Members() map[cluster.NetworkName][]netip.Addr {
	all := make(map[cluster.NetworkName][]netip.Addr, len(t.networks))
	for name, n := range t.networks {
		if n.isLocal {
			all[name] = n.addresses
		}
	}
	return all
}

// Endpoints returns the members of one of the table's networks, in a stable order.
func (t *Table) Endpoints(name cluster.NetworkName) []*cluster.NetworkEndpoint {
	return t.networks[name].endpoints
}

// Domains returns the members of each domain that has one on this node, in a stable order.
func (t *Table) Domains() map[cluster.NetworkDomain][]*cluster.NetworkEndpoint {
	all := make(map[cluster.NetworkDomain][]*cluster.NetworkEndpoint, len(t.domains))
	for domain, namespaces := range t.domains {
		for _, namespace := range slices.Sorted(maps.Keys(namespaces)) {
			for _, e := range namespaces[namespace].endpoints {
				if e.Domain == domain.Domain {
					all[domain] = append(all[domain], e)
				}
			}
		}
	}
	return all
}

// FixedAddresses returns the fixed and the actual address of each member that has both, in one of the
// table's networks. During an update, two members have the same fixed address. The one that receives
// its connections comes first.
func (t *Table) FixedAddresses(name cluster.NetworkName) iter.Seq2[netip.Addr, netip.Addr] {
	return func(yield func(fixed, actual netip.Addr) bool) {
		for _, m := range t.networks[name].fixed {
			if !yield(m.fixed, m.actual) {
				return
			}
		}
	}
}

// sourceAddresses returns the addresses from which the members connect: their fixed ones, if they have
// any.
func (n *network) sourceAddresses(members []netip.Addr) (all []netip.Addr) {
	if len(n.fixed) == 0 {
		return members
	}
	for _, address := range members {
		if i := slices.IndexFunc(n.fixed, func(m fixedMember) bool { return m.actual == address }); i >= 0 {
			address = n.fixed[i].fixed
		}
		all = lists.AppendUnique(all, address)
	}
	return all
}

// Client returns the local allocation with that address, or nil if it has no named network.
func (t *Table) Client(address netip.Addr) *Client { return t.clients[address] }

// Client resolves names for one allocation.
type Client struct {
	table       *Table
	address     netip.Addr
	attachments []attachment
}

type attachment struct {
	*network
	own *cluster.NetworkEndpoint
}

// tasksPrefix before an alias selects the addresses of all its members, as in Docker Swarm.
const tasksPrefix = "tasks."

// Resolve returns the addresses for a lowercase name without a final dot. own reports whether the
// first is the client's. The client's own aliases take precedence, and then the first network that has
// the name. The caller must not modify the result.
func (c *Client) Resolve(name string) (addresses []netip.Addr, own, known bool) {
	for _, find := range []func(attachment, string) ([]netip.Addr, bool){c.findOwn, c.findAlias, findHost, findTasks} {
		for _, at := range c.attachments {
			if addresses, known = find(at, name); !known {
				if short, qualified := strings.CutSuffix(name, "."+at.name.Name); qualified {
					addresses, known = find(at, short)
				}
			}
			if known {
				return addresses, len(addresses) > 0 && addresses[0] == c.address, true
			}
		}
	}
	return nil, false, false
}

func (c *Client) findOwn(at attachment, name string) ([]netip.Addr, bool) {
	if !slices.Contains(at.own.Aliases, name) {
		return nil, false
	}
	all := []netip.Addr{c.address}
	for _, a := range at.aliases[name].backends {
		if a != c.address {
			all = append(all, a)
		}
	}
	return all, true
}

func (c *Client) findAlias(at attachment, name string) ([]netip.Addr, bool) {
	switch a := at.aliases[name]; {
	case a == nil:
		return nil, false
	case a.dnsrr && len(a.backends) == 0: // a task can connect to a peer before its node reports it as running
		return at.sourceAddresses(a.idle), true
	case a.dnsrr:
		return at.sourceAddresses(a.backends), true
	case a.virtualIP.IsValid() && c.address.Is4(): // virtual IPs are IPv4
		return []netip.Addr{a.virtualIP}, true
	default:
		return a.backends, true
	}
}

func findHost(at attachment, name string) ([]netip.Addr, bool) {
	addresses, known := at.hosts[name]
	return at.sourceAddresses(addresses), known
}

func findTasks(at attachment, name string) ([]netip.Addr, bool) {
	name, found := strings.CutPrefix(name, tasksPrefix)
	if a := at.aliases[name]; found && a != nil {
		return at.sourceAddresses(a.running), true
	}
	return nil, false
}

// Reverse returns a name that resolves to the address, or "" unless it belongs to a member or an
// alias in one of the client's networks.
func (c *Client) Reverse(address netip.Addr) string {
	for _, at := range c.attachments {
		if name := c.reverseInDomain(at, address); name != "" {
			return name
		}
		if alloc, found := at.members[address]; found {
			return alloc.Short() + "." + at.name.Name
		}
		if i := slices.IndexFunc(at.fixed, func(m fixedMember) bool { return m.fixed == address }); i >= 0 {
			return at.members[at.fixed[i].actual].Short() + "." + at.name.Name
		}
		for name, a := range at.aliases {
			if a.virtualIP == address {
				return name + "." + at.name.Name
			}
		}
	}
	return ""
}
