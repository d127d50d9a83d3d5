package problems

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestFailedDiskExplainsItsVolumesAndTunnel(t *testing.T) {
	c := newTestCluster(t)
	c.register(nodeA, "a", func(n *cluster.Node) {
		n.DiskFailure = &cluster.DiskFailure{Kind: cluster.DiskHung, Path: "/var/lib/cluster"}
		n.VolumeFailures = []cluster.VolumeFailure{{Name: "media", DiskFailure: *n.DiskFailure}}
	})
	c.setFaults(nodeA, cluster.NodeFault{Kind: cluster.FaultTunnel, Critical: true}, cluster.NodeFault{Kind: cluster.FaultVolumes})
	c.setFaults(nodeB, cluster.NodeFault{Kind: cluster.FaultTunnel, Critical: true, Peer: nodeA})
	c.expect("disk-unwritable critical: Node a", "  tunnel-down", "  tunnel-down", "  volume-unavailable critical: Host volume media")
}
