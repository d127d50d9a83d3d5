// This file compiles the network_policy blocks of this node's allocations to firewall rules.

package network

import (
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/labelselector"
	"github.com/cluster/cluster/internal/policy/netrule"
)

// setNodePortSources holds the source addresses of connections that other nodes accepted on a node port.
// The group policy table also has setNodes, and the sets of selected members.
const setNodePortSources = "node_port_sources"

// allocPolicy is the compiled policy of one allocation. It stays the same while peers come and go.
type allocPolicy struct {
	alloc                         cluster.ID
	isolateIngress, isolateEgress bool
	ingress, egress               []allowRule
	// nodePorts are its ports behind node ports that allow some clients. The node that accepts a
	// connection checks the client's address.
	nodePorts []cluster.TransportPort
}

// allowRule is a compiled [cluster.NetworkRule].
type allowRule struct {
	ports   []netrule.Ports // none means all
	anyPeer bool
	set     string // holds the members that it selects; "" if it has no such peer
	ranges  []netrule.Range
}

// groupPolicies is the content of the group policy table.
type groupPolicies struct {
	allocs   []allocPolicy
	sets     []string // without the suffix of the address family
	elements map[elementKey]elementValue
}

// isRestricted reports whether a network policy denies any connections of the allocation.
func (m *Membership) isRestricted() bool {
	return m != nil && m.Policy != nil && (m.Policy.IsolateIngress || m.Policy.IsolateEgress)
}

func anyRestricted(records map[cluster.ID]networkRecord) bool {
	for _, r := range records {
		if r.Membership.isRestricted() {
			return true
		}
	}
	return false
}

// compileGroupPolicies returns the table's content for the records. An invalid port or peer allows
// nothing.
func compileGroupPolicies(records map[cluster.ID]networkRecord, peers *Peers) groupPolicies {
	c := policyCompiler{peers: peers, setsByKey: map[string]string{}}
	c.elements = map[elementKey]elementValue{}
	for _, a := range peers.Nodes {
		c.elements[elementKey{familySet(setNodes, a), addrBytes(a)}] = elementValue{}
	}
	for _, a := range peers.NodePortSources {
		c.elements[elementKey{familySet(setNodePortSources, a), addrBytes(a)}] = elementValue{}
	}
	for _, r := range sortedByCreation(records) {
		m := r.Membership
		if !m.isRestricted() {
			continue
		}
		p := allocPolicy{alloc: r.Alloc, isolateIngress: m.Policy.IsolateIngress, isolateEgress: m.Policy.IsolateEgress}
		if p.isolateIngress {
			p.ingress = c.rules(m, m.Policy.Ingress)
		}
		if p.isolateEgress {
			p.egress = c.rules(m, m.Policy.Egress)
		}
		for _, port := range m.nodePorts() {
			if !port.Restricted || len(port.From) > 0 {
				p.nodePorts = append(p.nodePorts, cluster.TransportPort{Port: port.To, UDP: port.UDP})
			}
		}
		c.allocs = append(c.allocs, p)
	}
	return c.groupPolicies
}

type policyCompiler struct {
	groupPolicies
	peers     *Peers
	setsByKey map[string]string // rules that select the same members share a set
}

func (c *policyCompiler) rules(m *Membership, rules []cluster.NetworkRule) (all []allowRule) {
	for _, rule := range rules {
		compiled := allowRule{anyPeer: len(rule.Peers) == 0}
		for _, text := range rule.Ports {
			if ports, err := netrule.ParsePorts(text); err == nil {
				compiled.ports = append(compiled.ports, ports)
			}
		}
		var selectors []cluster.NetworkPeer
		for _, peer := range rule.Peers {
			if peer.CIDR == "" {
				selectors = append(selectors, peer)
			} else if ranges, err := netrule.ParseRanges(peer.CIDR, peer.Except); err == nil {
				compiled.ranges = append(compiled.ranges, ranges...)
			}
		}
		if len(selectors) > 0 {
			compiled.set = c.memberSet(m, selectors)
		}
		if len(compiled.ports) > 0 || len(rule.Ports) == 0 {
			all = append(all, compiled)
		}
	}
	return all
}

// memberSet returns the name of the set that holds the selected members of the allocation's networks.
func (c *policyCompiler) memberSet(m *Membership, selectors []cluster.NetworkPeer) string {
	key := fmt.Sprintf("%q %q", m.Namespace, selectors)
	for _, a := range m.Attachments {
		key += fmt.Sprintf(" %q %q", a.Name, a.Domain)
	}
	if name, known := c.setsByKey[key]; known {
		return name
	}
	name := fmt.Sprintf("peers_%d_v", len(c.sets))
	c.sets, c.setsByKey[key] = append(c.sets, name), name
	var members []*cluster.NetworkEndpoint
	for _, a := range m.Attachments {
		members = slices.Concat(members, c.peers.Endpoints[cluster.NetworkName{Namespace: m.Namespace, Name: a.Name}],
			c.peers.Domains[cluster.NetworkDomain{Name: a.Name, Domain: a.Domain}])
	}
	for _, peer := range selectors {
		selector, err := labelselector.Parse(peer.Selector)
		for _, e := range members {
			inNamespace := peer.Namespace == cluster.AllNamespaces || e.Namespace == peer.Namespace || peer.Namespace == "" && e.Namespace == m.Namespace
			// A member would match "!key" before all its labels have arrived.
			if err != nil || !inNamespace || len(selector) > 0 && len(e.Labels) != e.NumLabels || !selector.Matches(e.Labels) {
				continue
			}
			for _, a := range e.Addresses {
				c.elements[elementKey{familySet(name, a), addrBytes(a)}] = elementValue{}
			}
		}
	}
	return name
}
