// This file computes which addresses may connect to the members of named networks.

package network

import (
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
}

// DockerResolver is the address of Docker's embedded DNS server, which configuration files often name.
// In an allocation with named networks, it leads to the node's DNS server.
const DockerResolver = "127.0.0.11"

// The sets of the isolation table, each once for IPv4 and once for IPv6. It also has setNodes.
const (
	setAttached  = "attached"  // local allocations with named networks
	setInternal  = "internal"  // those that may connect only to their peers
	setPeers     = "peers"     // a local allocation's address, and an address in one of its networks
	setPublished = "published" // a local allocation's address, and the port and protocol behind a published port
)

// isolationRules returns the elements that the isolation table must contain.
func isolationRules(records map[cluster.ID]networkRecord, peers *Peers) map[elementKey]elementValue {
	all := map[elementKey]elementValue{}
	add := func(set string, a netip.Addr, rest string) {
		all[elementKey{familySet(set, a), addrBytes(a) + rest}] = elementValue{}
	}
	for _, a := range peers.Nodes {
		add(setNodes, a, "")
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

func anyAttached(records map[cluster.ID]networkRecord) bool {
	for _, r := range records {
		if r.Membership != nil {
			return true
		}
	}
	return false
}
