// This file formats the warnings about unreachable nodes.

package reachability

import (
	"cmp"
	"fmt"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
)

// Warnings returns a message for each node that reports itself unreachable. gossipAddr returns a
// node's gossip address.
func Warnings(members []cluster.Member, gossipAddr func(cluster.ID) string) []string {
	var lines []string
	for _, m := range members {
		if m.State != cluster.MemberLeft && !m.Left && !m.Restarting {
			lines = append(lines, nodeWarnings(m.Record, gossipAddr(m.Node))...)
		}
	}
	return lines
}

// nodeWarnings describes a node's connectivity problem, if any, and the remedy.
func nodeWarnings(r cluster.Record, gossipAddr string) []string {
	name := cmp.Or(r.Name, r.Node.Short())
	_, gossip := config.SplitAddress(gossipAddr)
	gossip = cmp.Or(gossip, "4648")
	switch {
	case r.Unreached: // this implies the other problem: a firewall that blocks one port usually blocks all
		_, port := config.SplitAddress(r.RPC)
		udp := "UDP port " + gossip
		if r.Tunnel != nil {
			udp = fmt.Sprintf("UDP ports %s and %d", gossip, r.Tunnel.Port)
		}
		return []string{fmt.Sprintf("Node %s advertises %s, but no other node can reach it there: allow TCP ports %s and %s and %s to it, or start its agent with -advertise and an address that other nodes can reach.",
			name, r.RPC, port, gossip, udp)}
	case r.Unheard:
		return []string{fmt.Sprintf("Node %s can neither send nor receive gossip packets, so it learns of changes later than other nodes: allow UDP port %s in both directions.", name, gossip)}
	}
	return nil
}
