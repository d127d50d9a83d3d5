// This file gives the server's components access to gossip membership and node addresses.

package server

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

// nodeDirectory is what this server knows about the nodes of the cluster, apart from the replicated
// state. It is safe for concurrent use.
type nodeDirectory struct {
	self          cluster.ID
	name          string  // this node's display name
	advertise     string  // host:port at which other servers reach this one
	members       Members // nil without gossip
	dialer        *link.Dialer
	gossipAddress func(cluster.ID) string // may be nil; see Config.Gossip
}

// membersByID returns the gossip members, or nil without gossip.
func (nd *nodeDirectory) membersByID() map[cluster.ID]cluster.Member {
	if nd.members == nil {
		return nil
	}
	members := nd.members.Members()
	byID := make(map[cluster.ID]cluster.Member, len(members))
	for _, m := range members {
		byID[m.Node] = m
	}
	return byID
}

// membersChanged returns a channel that is closed when the gossip members change, or nil without
// gossip.
func (nd *nodeDirectory) membersChanged() <-chan struct{} {
	if nd.members == nil {
		return nil
	}
	return nd.members.Changed()
}

// addressOf returns the node's current address, or "" if it is unknown. The Raft configuration
// holds no addresses; see raftAddress.
func (nd *nodeDirectory) addressOf(id cluster.ID) string {
	if id == nd.self {
		return nd.advertise
	}
	address, _ := nd.dialer.Address(id)
	return address
}
