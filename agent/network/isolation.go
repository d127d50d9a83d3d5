// This file computes which addresses may connect to the members of named networks.

package network

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// Membership holds the named networks of an allocation.
type Membership struct {
	Namespace   string
	Attachments []cluster.NetworkAttachment // as [cluster.Allocation.Attachments] returns them
	Hostname    string                      `json:",omitempty"` // lowercase; "" unless the job sets one
	// OwnResolvers is set if the allocation has its own DNS servers for names outside the cluster.
	OwnResolvers bool `json:",omitempty"`

	// Blocks and Targets hold the group's alias blocks, by network.
	Blocks  map[string][]cluster.PublishedAlias `json:",omitempty"`
	Targets map[string]map[string]string        `json:",omitempty"`
	Labels  map[string]string                   `json:",omitempty"`
	Policy  *cluster.GroupNetworkPolicy         `json:",omitempty"`
}

// nodePorts returns the ports of the alias blocks that have node ports.
func (m *Membership) nodePorts() (all []cluster.PublishedPort) {
	for _, a := range m.Attachments {
		for _, block := range m.Blocks[a.Name] {
			for _, p := range block.Ports {
				if len(p.NodePorts) > 0 {
					all = append(all, p)
				}
			}
		}
	}
	return all
}

// Internal reports whether connections must not leave the allocation's networks.
func (m *Membership) Internal() bool {
	return !slices.ContainsFunc(m.Attachments, func(a cluster.NetworkAttachment) bool { return !a.Internal })
}

// Attached is an allocation on this node that has named networks.
type Attached struct {
	Alloc     cluster.ID
	Addresses []netip.Addr
	*Membership
}

// Peers holds the addresses that may connect to this node's attached allocations.
type Peers struct {
	Nodes   []netip.Addr // the source addresses of host processes on other nodes
	Members map[cluster.NetworkName][]netip.Addr
	// Fixed holds the members' fixed addresses. Connections go to the first member that has an address.
	Fixed map[cluster.NetworkName][]FixedAddress
	// Endpoints holds the same members with their labels, and Domains the members of each domain.
	Endpoints map[cluster.NetworkName][]*cluster.NetworkEndpoint
	Domains   map[cluster.NetworkDomain][]*cluster.NetworkEndpoint
	// NodePortSources holds the result of the function of that name for all nodes.
	NodePortSources []netip.Addr
}

// equal reports whether both lead to the same rules.
func (p *Peers) equal(other *Peers) bool {
	sameMembers := func(a, b []*cluster.NetworkEndpoint) bool {
		return slices.EqualFunc(a, b, func(a, b *cluster.NetworkEndpoint) bool {
			return a.Namespace == b.Namespace && slices.Equal(a.Addresses, b.Addresses) && a.NumLabels == b.NumLabels && maps.Equal(a.Labels, b.Labels)
		})
	}
	return slices.Equal(p.Nodes, other.Nodes) && slices.Equal(p.NodePortSources, other.NodePortSources) &&
		maps.EqualFunc(p.Members, other.Members, slices.Equal) && maps.EqualFunc(p.Fixed, other.Fixed, slices.Equal) &&
		maps.EqualFunc(p.Endpoints, other.Endpoints, sameMembers) && maps.EqualFunc(p.Domains, other.Domains, sameMembers)
}

// DockerResolver is the address of Docker's embedded DNS server, which configuration files often name.
// In an allocation with named networks, it leads to the node's DNS server.
const DockerResolver = "127.0.0.11"

// The sets of the isolation table, each once for IPv4 and once for IPv6. It also has setNodes.
const (
	setAttached  = "attached"  // local allocations with named networks
	setInternal  = "internal"  // those that may connect only to their peers
	setPeers     = "peers"     // a local allocation's address, and an address in one of its networks
	setPublished = "published" // a local allocation's address, and the port and protocol behind a published port or node port
)

// domainSet names the set with the members of the i-th domain in the isolation table.
func domainSet(i int) string { return fmt.Sprintf("domain_%d_v", i) }

// isolationRules returns the elements that the isolation table must contain.
func isolationRules(records map[cluster.ID]networkRecord, peers *Peers) map[elementKey]elementValue {
	all := map[elementKey]elementValue{}
	add := func(set string, a netip.Addr, rest string) {
		all[elementKey{familySet(set, a), addrBytes(a) + rest}] = elementValue{}
	}
	for _, a := range peers.Nodes {
		add(setNodes, a, "")
	}
	for i, domain := range slices.SortedFunc(maps.Keys(peers.Domains), compareDomains) {
		for _, e := range peers.Domains[domain] {
			for _, a := range e.Addresses {
				add(domainSet(i), a, "")
			}
		}
	}
	for _, r := range records {
		if r.Membership == nil {
			continue
		}
		for _, own := range r.Addresses {
			add(setAttached, own, "")
			if r.Membership.Internal() {
				add(setInternal, own, "")
			}
			for _, p := range r.Ports {
				for _, protocol := range p.protocols() {
					if !p.Address.IsLoopback() {
						add(setPublished, own, portBytes(p.To)+padding+protocol)
					}
				}
			}
			for _, p := range r.Membership.nodePorts() {
				add(setPublished, own, portKey(cluster.TransportPort{Port: p.To, UDP: p.UDP}))
			}
			for _, attachment := range r.Membership.Attachments {
				for _, peer := range peers.Members[cluster.NetworkName{Namespace: r.Membership.Namespace, Name: attachment.Name}] {
					if peer.Is4() == own.Is4() {
						add(setPeers, own, addrBytes(peer))
					}
				}
			}
		}
	}
	return all
}

func compareDomains(a, b cluster.NetworkDomain) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Domain, b.Domain))
}

func anyAttached(records map[cluster.ID]networkRecord) bool {
	for _, r := range records {
		if r.Membership != nil {
			return true
		}
	}
	return false
}
