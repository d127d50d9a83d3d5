// Package floating implements a virtual IP with failover: one LAN address is served by one of
// several nodes, and moves to another within three seconds if that node is lost. It is meant for
// routers that can forward to only one address.
//
// Nodes need no consensus and no server, because the network itself shows which host has the
// address. Each node probes for it as any host does before using an address (ARP, RFC 5227, or IPv6
// neighbor discovery), and the holder's kernel responds for as long as that host is up. If no
// response arrives for a while, the next node takes the address and announces it with gratuitous
// ARP or a neighbor advertisement.
//
//   - There is no preemption: a returning node sees the holder and leaves the address there.
//   - A node that is not ready releases the address.
//   - A drained node keeps the address until a ready node takes over, so there is no gap.
//   - Each side of a network partition has its own holder, for its own clients. When the partition
//     heals, the holder with the lower MAC address keeps it.
//   - After a suspend, a host probes before it assumes that it still holds the address.
//   - If a foreign device uses the address, the node yields, reports that device's MAC address and
//     waits until it is silent.
//   - The address is configured with a lifetime of a few seconds and then renewed. It expires on a
//     host whose agent has died, but survives an agent restart.
package floating
