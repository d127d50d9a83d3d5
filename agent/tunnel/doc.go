// Package tunnel carries packets between the allocations of different nodes, encrypted: it is WireGuard, set up by itself.
//
// Each node has a key of its own, which it makes and keeps, and says in its record which part of the cluster's addresses its allocations have, its public
// key and its port (cluster.Tunnel). Every other node that has such allocations makes it a peer. So whoever may speak in the gossip is reached, and nobody
// else.
//
// Where the kernel has WireGuard it does all the work. Elsewhere a process of its own does (Serve), which outlives the agent and its upgrades. Interface,
// addresses, routes and rules belong to no process: Run finds them again, completes what is missing and has a process that was killed started anew.
//
// Routes to other nodes stand in a table of their own, behind a rule that first asks the main table for anything but what leads everywhere. So a network of the
// machine's that has the same addresses goes on as it was, and State says that it is in the way.
//
// Where things are:
//
//	tunnel          the type that the agent has, and what it says of itself
//	peers           who is a peer, and what is to change on a device: values in, values out
//	relay           who relays between two nodes to which nobody connects: the same
//	greet           with whom a device is to begin anew: the same
//	path, probe     how large packets to each peer may be: the same, and the packets that find it out
//	rounds          when those are sent, between the steps of the loop
//	run             the loop that brings the machine to that
//	link            interface, addresses, routes and rules
//	kernel          a device of the kernel
//	process, serve  a device of the process, from both ends; text is what they say to each other
//	narrow          how the process sends by paths that take less than its packets
package tunnel
