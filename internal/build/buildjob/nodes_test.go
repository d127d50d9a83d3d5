package buildjob

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

// buildNode returns a node that can build. Its ID is the first letter of its name.
func buildNode(name, architecture string) *cluster.Node {
	return &cluster.Node{ID: cluster.ID{name[0]}, Name: name, NodePool: cluster.DefaultNodePool, Status: cluster.NodeStatusReady,
		SchedulingEligibility: cluster.NodeEligible, Drivers: map[string]cluster.DriverState{Driver: {Detected: true, Healthy: true}},
		Attributes: map[string]string{architectureAttribute: architecture, cluster.AttributeImages: "1"}}
}

func TestChoose(t *testing.T) {
	nodes := []*cluster.Node{buildNode("a", "amd64"), buildNode("b", "arm64"), buildNode("c", "arm64"), buildNode("d", "s390x")}
	nodes[3].NodePool = "other"
	built := func(name, architecture string, at int64, holder byte) *cluster.PushedImage {
		return &cluster.PushedImage{Name: name, Architecture: architecture, PushTime: at, Holders: []cluster.ImageHolder{{NodeID: cluster.ID{holder}}}}
	}
	type images = []*cluster.PushedImage
	both := images{built("registry.example/team/shop:1", "amd64", 2, 'a'), built(testImage, "arm64", 1, 'c')}
	for _, tc := range []struct {
		name, pool, architecture string
		images                   images
		want, wantErr            string
	}{
		{name: "most common architecture", want: "arm64 b"},
		{name: "requested architecture", architecture: "amd64", want: "amd64 a"},
		{name: "architecture of the newest image", images: both, want: "amd64 a"},
		{name: "node that built last", architecture: "arm64", images: both, want: "arm64 c"},
		{name: "last node is gone", images: images{built(testImage, "arm64", 1, 'z')}, want: "arm64 b"},
		{name: "last architecture is gone", images: images{built(testImage, "riscv64", 1, 'z')}, want: "arm64 b"},
		{name: "other repository", images: images{built("docker.io/library/shop:2", "amd64", 1, 'a')}, want: "arm64 b"},
		{name: "all pools", pool: cluster.AllNodePool, architecture: "s390x", want: "s390x d"},
		{name: "architecture of another pool", architecture: "s390x", wantErr: "can build for s390x: choose linux/amd64 or linux/arm64 with -platform"},
		{name: "empty pool", pool: "empty", wantErr: `node pool "empty" has no nodes`},
	} {
		p := Placement{Image: testImage, Architecture: tc.architecture, NodePool: cluster.DefaultNodePool, Nodes: nodes, Ranked: nodes, Images: tc.images}
		if tc.pool != "" {
			p.NodePool = tc.pool
		}
		architecture, node, err := p.Choose()
		checkError(t, tc.name, err, tc.wantErr)
		if got := architecture + " " + string(node[:1]); err == nil && got != tc.want {
			t.Errorf("%s: got %s, want %s", tc.name, got, tc.want)
		}
	}
}

func TestChooseExplainsWhyNoNodeCanBuild(t *testing.T) {
	for want, damage := range map[string]func(*cluster.Node){
		"it is down":                    func(n *cluster.Node) { n.Status = cluster.NodeStatusDown },
		"it is ineligible":              func(n *cluster.Node) { n.SchedulingEligibility = cluster.NodeIneligible },
		"it has no build driver":        func(n *cluster.Node) { n.Drivers = nil },
		"it needs root":                 func(n *cluster.Node) { n.Drivers[Driver] = cluster.DriverState{HealthDescription: "it needs root"} },
		"its build driver is unhealthy": func(n *cluster.Node) { n.Drivers[Driver] = cluster.DriverState{Detected: true} },
		"it cannot store images":        func(n *cluster.Node) { delete(n.Attributes, cluster.AttributeImages) },
	} {
		nodes := []*cluster.Node{buildNode("a", "amd64")}
		damage(nodes[0])
		p := Placement{Image: testImage, NodePool: cluster.DefaultNodePool, Nodes: nodes, Ranked: nodes}
		_, _, err := p.Choose()
		checkError(t, "without the right to read nodes", err, "can build images: this requires")
		p.ShowNodes = true
		_, _, err = p.Choose()
		checkError(t, "with that right", err, "(node a: "+want+")")
	}
}

func TestMemoryLimitAvoidsOlderNodes(t *testing.T) {
	nodes := []*cluster.Node{buildNode("a", "amd64"), buildNode("b", "amd64"), buildNode("c", "arm64")}
	nodes[2].Attributes[MemoryLimitAttribute] = "1"
	p := Placement{Image: testImage, NodePool: cluster.DefaultNodePool, Nodes: nodes, Ranked: nodes, MemoryLimit: true}
	_, _, err := p.Choose()
	checkError(t, "only another architecture is upgraded", err, "amd64 run a version without -memory-max")

	nodes[1].Attributes[MemoryLimitAttribute] = "1"
	if _, node, err := p.Choose(); err != nil || node != nodes[1].ID {
		t.Errorf("got node %s and error %v, want node b", node[:1], err)
	}

	for memoryLeftMB, want := range map[int]bool{-1: true, 5000: false} {
		_, job := testJob(t, Request{MemoryMaxMB: 700}, nil, memoryLeftMB)
		if got := job.Constraints[len(job.Constraints)-1].LTarget == "${attr.driver.build.memory_limit}"; got != want {
			t.Errorf("with %d MB of quota left, the constraints are %v; want a memory_limit constraint = %v", memoryLeftMB, job.Constraints, want)
		}
	}
}
