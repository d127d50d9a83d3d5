// Package network implements bridge networking for allocations: a network namespace, a veth pair
// and published ports, with NAT, service load balancing and network policy in nftables.
//
// There is no Linux bridge device. Each allocation's address is a route to its veth, so packets
// keep their source address, and allocations reach each other regardless of the host's bridge
// settings. Port mappings, masquerading and filtering are in one nftables table. The kernel cannot
// map ports on 127.0.0.1 and ::1 without exposing everything else that listens there, so a
// userspace proxy in the agent serves these two addresses. On a host without nftables it serves all
// ports.
//
// Services can have virtual IPs, which a second table load-balances with one rule and one map.
// Without nftables the agent proxies this traffic. A third table enforces network policy and exists
// only while some connection is denied. A fourth isolates named networks, and exists only while an
// allocation is attached to one. A fifth translates their fixed addresses, while there are any. A
// sixth enforces the network_policy blocks of groups, and a seventh balances node ports, likewise.
//
// Tasks can reach upstream services at addresses in their own namespace, through NAT rules in that
// namespace. The same rules make services reachable that listen only on loopback. The agent serves
// the exposed paths of such services.
//
// The desired state is one record file per allocation in Config.Dir. It is written before anything
// is created and removed after everything is gone, and the name of every resource is derived from
// the allocation ID. After a crash at any point, Join completes the network, and Leave or
// [Networks.Known] removes it. Run restores rules that other programs flushed. Networks keep
// working while no agent runs, except for the userspace proxies.
//
// Before the first Join the package leaves the host untouched: it creates no interface, rule or
// sysctl change, and no goroutine wakes up.
package network
