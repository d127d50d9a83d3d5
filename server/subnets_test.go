package server

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

func TestConcurrentNodesGetDistinctSubnets(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	l := startServer(t, dir)
	const nodes = 8
	ids := make([]cluster.ID, nodes)
	for i := range ids {
		ids[i] = cluster.IDFrom([16]byte{7}, uint32(i))
		l.registerNode(ids[i], 100)
	}
	var asking sync.WaitGroup
	given := make([]cluster.Subnet, nodes)
	ask := func(i int) {
		var err error
		if given[i], err = l.AssignSubnet(context.Background(), ids[i], cluster.SubnetRequest{}); err != nil {
			t.Error(err)
		}
	}
	for i := range ids {
		asking.Go(func() { ask(i) })
	}
	asking.Wait()
	for i := range given {
		for j := range i {
			if given[i].Overlaps(given[j].AddressRange) {
				t.Errorf("subnets %s and %s overlap", given[i], given[j])
			}
		}
	}

	first := given[0]
	l.must(l.stop())
	l = startServer(t, dir)
	written := func() uint64 { return l.Snapshot().KeyIndex(state.MetasKey("network/nodes/")) } // a starting server writes other keys too
	index := written()
	if ask(0); given[0] != first {
		t.Errorf("subnet after a restart = %v, want %v", given[0], first)
	}
	if written() != index {
		t.Error("a repeated request changed the state")
	}

	_, err := l.Apply(context.Background(), &state.DeleteNode{At: time.Now().UnixNano(), ID: ids[0]})
	l.must(err)
	if _, err := l.AssignSubnet(context.Background(), ids[0], cluster.SubnetRequest{}); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("a purged node: %v, want CodeNotFound", err)
	}
	ids[0] = cluster.IDFrom([16]byte{8}, 0)
	l.registerNode(ids[0], 100)
	if ask(0); given[0].AddressRange != first.AddressRange {
		t.Errorf("the next node has %v, want the purged node's %v", given[0], first)
	}
	l.must(l.stop())
}

// A leader of the first release could not answer subnet requests.
func TestSubnetsRequireUpgradedServers(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	r.setVersion(1, "2.0.0", state.NewestKind)
	r.version, r.commands = map[byte]string{2: "0.0.1"}, map[byte]int{2: firstReleaseNewestKind}
	b := r.start(2)
	r.eventually("Raft membership", func() bool { return a.hasPeer(b) })
	_, err := a.AssignSubnet(context.Background(), nodeID, cluster.SubnetRequest{})
	if err == nil || !strings.Contains(err.Error(), "server b runs version 0.0.1") || !strings.Contains(err.Error(), "upgrade it first") {
		t.Errorf("with an older server: %v, want a hint to upgrade server b", err)
	}
}
