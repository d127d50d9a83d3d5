// Package tunnel implements the overlay network: a self-configuring WireGuard tunnel that encrypts
// traffic between allocations on different nodes.
//
// Each node generates and keeps its own key. It publishes its subnet, public key and port in its
// gossip record (cluster.Tunnel), and every other node with allocation networks adds it as a peer.
// Only gossip members can therefore become peers. Two nodes behind NAT use a third node as a relay
// until they reach each other directly.
//
// The kernel's WireGuard is used if available. Otherwise a separate process (Serve) runs it in
// userspace and outlives agent restarts and upgrades. The interface, addresses, routes and rules
// belong to no process: Run finds them again, completes what is missing, and restarts the userspace
// process if it was killed.
//
// Routes to other nodes are in a separate routing table. An earlier rule consults the main table,
// ignoring its default routes. A host network with overlapping addresses therefore keeps working,
// and State reports the overlap.
//
// The overlay fails closed: if another program removes the routing, a firewall rule drops the
// traffic. Run watches both and restores them at once.
//
// Replicated volumes connect the nodes' own addresses. A node with replicas has further rules, which
// reserve the replication ports for the kernel.
//
// Peer selection, relay selection, handshake resets and the path MTU search are pure logic without
// I/O.
package tunnel
