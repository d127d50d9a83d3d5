// This file defines the network_policy block of a group.

package cluster

// GroupNetworkPolicy restricts a group's connections, like the NetworkPolicies that select a pod in
// Kubernetes. It applies on top of named networks and service rules, and never allows what they deny.
type GroupNetworkPolicy struct {
	// IsolateIngress denies the incoming connections that no ingress block allows. Health checks, the
	// ingress and other host processes of nodes can always connect.
	IsolateIngress bool `hcl:"isolate_ingress"`
	// IsolateEgress denies the outgoing connections that no egress block allows, except for DNS queries
	// to the node.
	IsolateEgress bool `hcl:"isolate_egress"`
	// Ingress are the rules that allow incoming connections.
	Ingress []NetworkRule `hcl:"ingress,block"`
	// Egress are the rules that allow outgoing connections.
	Egress []NetworkRule `hcl:"egress,block"`
}

// NetworkRule allows connections with any of its peers on any of its ports.
type NetworkRule struct {
	// Ports are destination ports inside the allocation, such as "tcp/5432", "udp/8000-8100" or "tcp".
	// None means all.
	Ports []string `hcl:"ports"`
	// Peers are the sources of an ingress rule, or the destinations of an egress rule. None means all.
	Peers []NetworkPeer `hcl:"peer,block"`
}

// NetworkPeer selects members of the group's named networks, or an address range.
type NetworkPeer struct {
	// Namespace is the namespace of the members, or "*" for all. Defaults to the job's.
	Namespace string `hcl:"namespace"`
	// Selector selects members by their labels, such as "app=web,tier in (a,b)". Empty selects all.
	Selector string `hcl:"selector"`
	// CIDR is an address range, such as 192.168.0.0/16. It excludes namespace and selector.
	CIDR string `hcl:"cidr"`
	// Except are ranges inside cidr that the peer does not include.
	Except []string `hcl:"except"`
}
