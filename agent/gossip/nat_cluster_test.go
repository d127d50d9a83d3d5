package gossip_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Two nodes behind different NATs advertise the same private address, alongside three public nodes.
func TestNodesBehindNATStayAlive(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(3)
		for i := 3; i < 5; i++ {
			c := tc.config(i)
			c.Near = func(netip.Addr) bool { return false }
			tc.net.PutBehindNAT(addrOf(i), netip.AddrPortFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(i)}), 4000))
			nodes = append(nodes, tc.startAt(addrOf(i), c))
			publishParts(t, nodes[i], fmt.Sprintf("I am %d", i))
		}
		want := func(i int) []string { return []string{fmt.Sprintf("I am %d", i)} }
		tc.eventually(5*time.Second, "all nodes know each other", func() bool { return agree(nodes, want) })
		if at, behindNAT := nodes[3].BehindNAT(); !behindNAT || at.String() != "203.0.113.3:4000" {
			t.Errorf("BehindNAT = %v, %v; want 203.0.113.3:4000, true", at, behindNAT)
		}
		if _, behindNAT := nodes[0].BehindNAT(); behindNAT {
			t.Error("a reachable node reports that it is behind NAT")
		}
		for range 600 {
			tc.advance(time.Second)
			if !agree(nodes, want) {
				t.Fatal("a live node is considered dead")
			}
		}
		publishParts(t, nodes[3], "news")
		took := tc.eventually(2*time.Second, "news everywhere", func() bool {
			return !slices.ContainsFunc(nodes, func(n *node) bool { return partStrings(n.member(idOf(3)))[0] != "news" })
		})
		t.Logf("the update of a node behind NAT reached all nodes after %v", took)
		tc.net.Isolate(addrOf(4))
		tc.net.Isolate(netip.MustParseAddrPort("203.0.113.4:4000"))
		tc.eventually(6*time.Second, "dead everywhere", func() bool { return allSeeState(nodes[:4], idOf(4), cluster.MemberDead) })
	})
}
