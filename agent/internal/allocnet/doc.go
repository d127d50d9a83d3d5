// Package allocnet connects the bridge networks of allocations to the cluster: the node's subnet,
// service virtual IPs, DNS, network policy, and the WireGuard overlay between nodes, including NAT
// traversal and relaying.
package allocnet
