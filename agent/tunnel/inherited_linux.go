// This file keeps the peers that a previous agent has configured. A new agent's gossip has no record of
// a node whose agent is down, but the replicas of the two nodes can still be connected.

package tunnel

import (
	"maps"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/cluster/cluster/cluster"
)

// inheritPeers updates r.inherited. Only the first call can add to it.
func (r *runner) inheritPeers(link netlink.Link, own cluster.Subnet, members []cluster.Member) error {
	if !r.replicating || link == nil || r.inheritedRead && len(r.inherited) == 0 {
		r.inherited, r.inheritedRead = nil, true
		return nil
	}
	have, err := r.queryDevice(link)
	if err != nil && isKernelWireGuard(link) { // a userspace process loses its peers when it exits
		return err
	}
	maps.DeleteFunc(have.peers, func(key cluster.TunnelKey, _ peerStatus) bool { return r.inheritedRead && !r.isInherited(key) })
	r.inherited, r.inheritedRead = unknownPeers(have, r.config.Self, own, members, time.Now()), true
	return nil
}

func (r *runner) isInherited(key cluster.TunnelKey) bool {
	return slices.ContainsFunc(r.inherited, func(p peer) bool { return p.key == key })
}
