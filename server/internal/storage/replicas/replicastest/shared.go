// This file adds shared volumes to the test cluster.

package replicastest

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// AddShared stores a volume in the class "nas", which node A backs up.
func (c *Cluster) AddShared(name string, claims ...cluster.ShareClaim) {
	c.Commit(&state.SwapVolumes{Volumes: []*cluster.Volume{{ID: c.NewID(), Namespace: "default", Name: name, NodeID: A, State: cluster.VolumeReady,
		Class: "nas", Share: &cluster.Share{Type: cluster.ShareNFS, Server: "nas", Path: "/export"}, Failover: cluster.FailoverFenced,
		Sharing: &cluster.Sharing{Directory: name, Claims: claims}}}})
}

// Unreachable has a node report that it cannot reach the shared volumes.
func (c *Cluster) Unreachable(node cluster.ID, names ...string) {
	c.Register(node, func(n *cluster.Node) {
		for _, name := range names {
			n.VolumeFailures = append(n.VolumeFailures, cluster.VolumeFailure{ID: c.Volume(name).ID, Namespace: "default", Name: name,
				DiskFailure: cluster.DiskFailure{Kind: cluster.DiskShareFailed, Path: "nfs://nas/export", Cause: "the server does not respond"}})
		}
	})
}
