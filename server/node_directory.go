// This file gives the server's components access to gossip membership and node addresses.

package server

import (
	"sync/atomic"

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
	index         atomic.Pointer[memberIndex]
}

// memberIndex caches membersByID for one result of Members.Members. Every plan and most commits
// need the map, and building it for thousands of members takes longer than they do.
type memberIndex struct {
	list []cluster.Member
	byID map[cluster.ID]cluster.Member
}

// membersByID returns the gossip members, or nil without gossip. The result must not be modified.
func (nd *nodeDirectory) membersByID() map[cluster.ID]cluster.Member {
	if nd.members == nil {
		return nil
	}
	members := nd.members.Members()
	if last := nd.index.Load(); last != nil && len(members) > 0 && len(last.list) == len(members) && &last.list[0] == &members[0] {
		return last.byID
	}
	byID := make(map[cluster.ID]cluster.Member, len(members))
	for _, m := range members {
		byID[m.Node] = m
	}
	nd.index.Store(&memberIndex{members, byID})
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
