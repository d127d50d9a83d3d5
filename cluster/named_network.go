// This file defines the members and aliases of named networks, as jobs declare and nodes gossip them.

package cluster

import (
	"cmp"
	"net/netip"
	"slices"
)

// NetworkName identifies a named network. Name is lowercase.
type NetworkName struct{ Namespace, Name string }

// NetworkDomain identifies the networks of all namespaces that have one name and domain. Both are
// lowercase.
type NetworkDomain struct{ Name, Domain string }

// NetworkAlias is a lowercase host name in a named network.
type NetworkAlias struct {
	Network NetworkName
	Alias   string
}

// Compare orders aliases by namespace, network and name.
func (a NetworkAlias) Compare(b NetworkAlias) int {
	return cmp.Or(cmp.Compare(a.Network.Namespace, b.Network.Namespace), cmp.Compare(a.Network.Name, b.Network.Name), cmp.Compare(a.Alias, b.Alias))
}

// EndpointDNSRR is the [NetworkAttachment.EndpointMode] in which aliases have no virtual IP.
const EndpointDNSRR = "dnsrr"

// NetworkReadiness says whether an allocation receives the connections to its aliases. An alias leads
// to the members with the highest value.
type NetworkReadiness uint8

// Values of NetworkReadiness.
const (
	NetworkClientOnly NetworkReadiness = iota // it is starting or stopping, and can only make connections
	NetworkRunning
	NetworkReady // its services pass their checks
)

// NetworkEndpoint is an allocation's membership in one named network.
type NetworkEndpoint struct {
	Alloc     ID               `json:"-"`
	Namespace string           `json:"-"`
	Network   string           `json:"n"`           // lowercase
	Aliases   []string         `json:"l,omitempty"` // lowercase and sorted
	Hostname  string           `json:"h,omitzero"`  // lowercase; "" unless the job sets one
	Addresses []netip.Addr     `json:"a"`           // IPv4 first
	Readiness NetworkReadiness `json:"r,omitzero"`
	DNSRR     bool             `json:"d,omitzero"` // its aliases resolve to the addresses of members
	Fixed     netip.Addr       `json:"f,omitzero"` // its fixed IPv4 address in this network, if it has one
	Domain    string           `json:"o,omitzero"` // lowercase; see NetworkAttachment.Domain
	Stopping  bool             `json:"s,omitzero"` // the servers have asked it to stop

	// NumLabels is the number of the group's labels. Labels has fewer while some have not arrived.
	NumLabels int               `json:"c,omitzero"`
	Labels    map[string]string `json:"-"`
	Blocks    []PublishedAlias  `json:"-"` // sorted by name
	Targets   map[string]string `json:"-"` // see TaskGroup.AliasTargets; known only on its own node
}

// NetworkName returns the endpoint's network.
func (e *NetworkEndpoint) NetworkName() NetworkName { return NetworkName{e.Namespace, e.Network} }

// Attachments returns the group's named networks in the job's order, with lowercase names and domains, and
// lowercase, sorted and distinct aliases.
func (g *TaskGroup) Attachments() (all []NetworkAttachment) {
	if g.networkMode() != NetworkBridge {
		return nil
	}
	for _, a := range g.Networks[0].Attachments {
		var aliases []string
		for _, alias := range a.Aliases {
			aliases = append(aliases, lowerASCII(alias))
		}
		slices.Sort(aliases)
		a.Name, a.Aliases = lowerASCII(a.Name), slices.Compact(aliases)
		a.Domain, a.Subdomain = lowerASCII(a.Domain), lowerASCII(a.Subdomain)
		all = append(all, a)
	}
	return all
}

// FixedAddress returns IPv4Address, or the zero value unless that is an IPv4 address.
func (a NetworkAttachment) FixedAddress() netip.Addr {
	if address, _ := netip.ParseAddr(a.IPv4Address); address.Is4() {
		return address
	}
	return netip.Addr{}
}

// HasAliases reports whether other allocations can reach the group by an alias or a fixed address.
func (g *TaskGroup) HasAliases() bool {
	if slices.ContainsFunc(g.Aliases, func(a Alias) bool { return a.Target == "" }) {
		return true
	}
	return len(g.Networks) > 0 && slices.ContainsFunc(g.Networks[0].Attachments, func(a NetworkAttachment) bool { return len(a.Aliases) > 0 || a.IPv4Address != "" })
}

// DeclaredAliases returns the aliases of the job's groups. A job that is stopped, finished or only a
// template has none.
func (j *Job) DeclaredAliases() (all []NetworkAlias) {
	if j.Stop || j.IsTemplate() || j.IsBatch() && j.Status == JobStatusDead {
		return nil
	}
	for i := range j.TaskGroups {
		for _, a := range j.TaskGroups[i].Attachments() {
			for _, alias := range j.withReplicaAliases(&j.TaskGroups[i], a.Aliases) {
				all = append(all, NetworkAlias{NetworkName{j.Namespace, a.Name}, alias})
			}
		}
	}
	return all
}

// CatalogNetworkEndpoint is a member of a named network with its node.
type CatalogNetworkEndpoint struct {
	*NetworkEndpoint
	Node    ID
	Suspect bool // the node is dead in gossip, or marked down by the leader
}

// NetworkEndpoints returns the members of a named network, except those on nodes that are lost or
// have left.
func (c *Catalog) NetworkEndpoints(name NetworkName) []CatalogNetworkEndpoint {
	return c.networks[name]
}

// DomainNamespaces returns the namespaces that have a member in the domain.
func (c *Catalog) DomainNamespaces(domain NetworkDomain) []string { return c.domains[domain] }

// NodePortEndpoints returns the members of named networks that have a node port.
func (c *Catalog) NodePortEndpoints() []CatalogNetworkEndpoint { return c.nodePorts }

func (c *Catalog) addNetworkEndpoints(m *Member, vis visibility) {
	if vis == nodeGone {
		return
	}
	for i := range m.NetworkEndpoints {
		if c.networks == nil {
			c.networks, c.domains = map[NetworkName][]CatalogNetworkEndpoint{}, map[NetworkDomain][]string{}
		}
		e := &m.NetworkEndpoints[i]
		member := CatalogNetworkEndpoint{e, m.Node, vis == nodeSuspect}
		c.networks[e.NetworkName()] = append(c.networks[e.NetworkName()], member)
		if domain := (NetworkDomain{e.Network, e.Domain}); e.Domain != "" && !slices.Contains(c.domains[domain], e.Namespace) {
			c.domains[domain] = append(c.domains[domain], e.Namespace)
		}
		if slices.ContainsFunc(e.Blocks, func(a PublishedAlias) bool { return len(a.NodePorts()) > 0 }) {
			c.nodePorts = append(c.nodePorts, member)
		}
	}
}

// encodeNetworkEndpoints adds the record parts for the endpoints to pieces. An endpoint whose aliases
// do not fit in one part is repeated with the remaining ones.
func encodeNetworkEndpoints(pieces map[pieceKey][]byte, endpoints []NetworkEndpoint) {
	for _, e := range endpoints {
		encodeNetworkDetails(pieces, &e)
		aliases := e.Aliases
		part := recordPart{Alloc: e.Alloc, Namespace: e.Namespace, Network: &e}
		e.Aliases = nil
		widest := e // so that part boundaries do not depend on readiness
		widest.Readiness, widest.Stopping = NetworkReady, true
		room := MaxRecordPart - len(encodePart(recordPart{Alloc: e.Alloc, Namespace: e.Namespace, Network: &widest})) - len(`,"l":[]`)
		for piece := 0; piece == 0 || len(aliases) > 0; piece++ {
			n := 0
			for used := 0; n < len(aliases); n++ {
				if used += len(aliases[n]) + len(`"",`); used > room && n > 0 {
					break
				}
			}
			e.Aliases, aliases = aliases[:n], aliases[n:]
			pieces[pieceKey{alloc: e.Alloc, namespace: e.Namespace, network: e.Network, piece: piece}] = encodePart(part)
		}
	}
}

func compareNetworkEndpoints(a, b NetworkEndpoint) int {
	return cmp.Or(a.Alloc.Compare(b.Alloc), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Network, b.Network))
}

// mergeNetworkEndpoints sorts decoded endpoints and joins those that were split over several parts.
func mergeNetworkEndpoints(all []NetworkEndpoint) (merged []NetworkEndpoint) {
	slices.SortStableFunc(all, compareNetworkEndpoints)
	for _, e := range all {
		if last := len(merged) - 1; last >= 0 && compareNetworkEndpoints(merged[last], e) == 0 {
			merged[last].Aliases = append(merged[last].Aliases, e.Aliases...)
		} else {
			merged = append(merged, e)
		}
	}
	for i := range merged {
		slices.Sort(merged[i].Aliases)
	}
	return merged
}
