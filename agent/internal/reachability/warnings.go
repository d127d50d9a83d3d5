package reachability

import (
	"fmt"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
)

// Warnings are in words, for people, the nodes that say of themselves that others do not reach them. gossipAt is where a node's
// gossip is.
func Warnings(members []cluster.Member, gossipAddr func(cluster.ID) string) []string {
	var lines []string
	for _, m := range members {
		if m.State != cluster.MemberLeft && !m.Left && !m.Restarting {
			lines = append(lines, nodeWarnings(m.Record, gossipAddr(m.Node))...)
		}
	}
	return lines
}

// nodeWarnings are what keeps others from the node, and what to do about it.
func nodeWarnings(r cluster.Record, gossipAddr string) []string {
	name := r.Name
	if name == "" {
		name = r.Node.Short()
	}
	_, gossip := config.SplitAddress(gossipAddr)
	if gossip == "" {
		gossip = "4648"
	}
	switch {
	case r.Unreached: // which explains the rest. What keeps connections from one port mostly does so from all of them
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
