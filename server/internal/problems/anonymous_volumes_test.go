package problems

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestReplicaWithoutItsAnonymousVolume(t *testing.T) {
	c := newTestCluster(t)
	running := c.run(newJob("db", cluster.JobTypeService, 1), nodeA)[0]
	report := func(node cluster.ID, name string, alloc cluster.ID, index int32) {
		c.register(node, name, func(n *cluster.Node) {
			n.AnonymousVolumes = []cluster.AnonymousVolume{{ID: node, Namespace: "default", JobID: "db", TaskGroup: "app", Index: index, Path: "/data", AllocID: alloc}}
		})
	}
	report(nodeA, "a", running.ID, 0)
	report(nodeB, "b", cluster.ID{9}, 1) // of a replica that was scaled down
	c.expect()

	report(nodeB, "b", cluster.ID{9}, 0)
	c.expect("volume-left-behind warning: Job db runs without its earlier data in /data")
	c.register(nodeB, "b", func(*cluster.Node) {})
	c.expect()
}
