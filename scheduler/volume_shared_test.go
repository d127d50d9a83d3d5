package scheduler

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// sharedVolume runs a scenario's command about a shared volume:
//
//	share VOLUME			creates it
//	share VOLUME claim NODE [MODE]	sets the only claim, or without MODE removes it
//	share VOLUME writer NODE [HOW]	sets the only writer of another job: alone, many or anywhere
//	share VOLUME unreachable NODE
//	share VOLUME moving
func (c *clusterSim) sharedVolume(words []string) {
	if len(words) == 1 {
		c.volumes = append(slices.Clip(c.volumes), &cluster.Volume{ID: c.id('v'), Namespace: cluster.DefaultNamespace, Name: words[0],
			State: cluster.VolumeReady, Share: &cluster.Share{Type: cluster.SharePath, Path: "/nas"}, Sharing: &cluster.Sharing{}})
		return
	}
	v := c.volumes[slices.IndexFunc(c.volumes, func(v *cluster.Volume) bool { return v.Name == words[0] })]
	if words[1] == "moving" {
		v.ClassMove = &cluster.ClassMove{Phase: cluster.MoveFinal}
		return
	}
	n := c.nodes[slices.IndexFunc(c.nodes, func(n *cluster.Node) bool { return n.Name == words[2] })]
	switch words[1] {
	case "claim":
		v.Sharing.Claims = nil
		for _, mode := range words[3:] {
			v.Sharing.Claims = []cluster.ShareClaim{{NodeID: n.ID, NodeName: n.Name, Mode: cluster.ClaimMode(mode)}}
		}
	case "writer":
		c.writers = nil
		for _, how := range words[3:] {
			mode := map[string]cluster.WriteMode{"alone": cluster.WritesAlone, "many": cluster.WritesOnNode, "anywhere": cluster.WritesAnywhere}[how]
			c.writers = []Writer{{Name: "other.app[0]", NodeID: n.ID, Mode: mode}}
		}
	case "unreachable":
		n.VolumeFailures = []cluster.VolumeFailure{{ID: v.ID, Namespace: v.Namespace, Name: v.Name, DiskFailure: cluster.DiskFailure{Kind: cluster.DiskShareFailed}}}
	}
}
