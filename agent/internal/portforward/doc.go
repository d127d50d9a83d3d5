// Package portforward is the node's side of `cluster port-forward`: it connects a caller to a TCP
// port of an allocation, and to nothing else.
//
// Callers give only a port. In a network namespace of the allocation, any port on its own addresses
// is allowed, except those of upstreams. On the host's network, only the allocation's ports are.
package portforward
