package scheduler

import (
	"cmp"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestNewVolumeGoesToMostFreeSpace(t *testing.T) {
	node := func(n byte, name, free string) *cluster.Node {
		return &cluster.Node{ID: cluster.ID{n}, Name: name, NodePool: "default", Status: cluster.NodeStatusReady, SchedulingEligibility: cluster.NodeEligible,
			Attributes: map[string]string{"unique.storage.bytesfree": free, cluster.AttributeDynamicVolumes: "1"}}
	}
	small, large, down, old := node(1, "small", "1000"), node(2, "large", "3000"), node(3, "down", "9000"), node(4, "old", "9000")
	cluster.HostVolume{Name: "conf", Path: "/etc"}.SetAttribute(small.Attributes)
	down.Status = cluster.NodeStatusDown
	delete(old.Attributes, cluster.AttributeDynamicVolumes)
	nodes := []*cluster.Node{small, large, down, old}
	at := func(n *cluster.Node, name string, size int64) *cluster.Volume {
		return &cluster.Volume{Namespace: "default", Name: name, NodeID: n.ID, RequestedCapacityMinBytes: size}
	}
	for _, c := range []struct {
		wanted cluster.Volume
		there  []*cluster.Volume
		want   string
	}{
		{cluster.Volume{}, nil, "large"},
		{cluster.Volume{}, []*cluster.Volume{at(large, "logs", 2500)}, "small"},
		{cluster.Volume{}, []*cluster.Volume{at(large, "data", 0)}, "small"},
		{cluster.Volume{Name: "pg[1]"}, []*cluster.Volume{at(large, "pg[0]", 0)}, "small"},
		{cluster.Volume{Name: "pg[1]"}, []*cluster.Volume{at(large, "pg", 0)}, "large"},
		{cluster.Volume{Name: "conf", NodeID: small.ID}, nil, `create volume "conf": the requested node is not eligible: with a configured host_volume of that name`},
		{cluster.Volume{NodeID: small.ID}, nil, "small"},
		{cluster.Volume{NodeID: small.ID}, []*cluster.Volume{at(small, "data", 0)}, `create volume "data": the requested node is not eligible: with a volume of that name`},
		{cluster.Volume{NodeID: down.ID}, nil, `create volume "data": the requested node is not eligible: down`},
		{cluster.Volume{NodeID: old.ID}, nil, "on an older version that cannot create volumes"},
		{cluster.Volume{NodePool: "gpu"}, nil, `no eligible node (4 nodes: 1 down, 3 outside node pool "gpu")`},
	} {
		c.wanted.Namespace, c.wanted.Name = "default", cmp.Or(c.wanted.Name, "data")
		home, err := PlaceVolume(&c.wanted, nodes, c.there)
		if err != nil && strings.Contains(err.Error(), c.want) || err == nil && home.Name == c.want {
			continue
		}
		t.Errorf("%+v: %+v, %v, want %s", c.wanted, home, err, c.want)
	}
	if _, err := PlaceVolume(&cluster.Volume{Name: "data"}, nil, nil); err == nil || err.Error() != `create volume "data": the cluster has no nodes` {
		t.Error(err)
	}
}
