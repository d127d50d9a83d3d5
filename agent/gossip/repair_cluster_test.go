package gossip_test

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestMissedBroadcastIsRepairedBeforeThePushPull(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(6)
		for round := range 5 { // a push/pull could explain one
			tc.advance(10 * time.Second)
			want := []string{fmt.Sprint("round ", round)}
			arrived := func() bool { return slices.Equal(partStrings(nodes[5].member(idOf(1))), want) }
			tc.net.BlockUDP(addrOf(5))
			publishParts(t, nodes[1], want...)
			tc.advance(time.Second)
			tc.net.Heal()
			if !arrived() {
				tc.eventually(4*time.Second, "the missed record", arrived)
			}
		}
	})
}

// countFetches starts n nodes that count those of their requests for which counts is true.
func (c *testCluster) countFetches(n int, counts func(request []byte) bool, fail func(node int) bool) (nodes []*node, fetches *atomic.Int64) {
	fetches = new(atomic.Int64)
	for i := range n {
		config := c.config(i)
		config.Fetch = func(ctx context.Context, from cluster.ID, request []byte) ([]byte, error) {
			if counts(request) {
				fetches.Add(1)
			}
			if fail(i) {
				return nil, context.DeadlineExceeded
			}
			return c.fetch(ctx, addrOf(i), from, request)
		}
		nodes = append(nodes, c.startAt(addrOf(i), config))
		publishParts(c.t, nodes[i], "first")
	}
	c.eventually(30*time.Second, "all records", func() bool { return agree(nodes, func(int) []string { return []string{"first"} }) })
	c.advance(10 * time.Second)
	fetches.Store(0)
	return nodes, fetches
}

func TestNodesThatAgreeRepairNothing(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		// A push/pull that overtakes a broadcast also causes a fetch, but only of that record. A repair asks
		// about all members, including the one that publishes nothing.
		silent := idOf(4)
		isRepair := func(request []byte) bool { return bytes.Contains(request, silent[:]) }
		nodes, fetches := tc.countFetches(6, isRepair, func(int) bool { return false })
		nodes[4].stop(tc)
		for round := range 20 {
			publishParts(t, nodes[round%4], fmt.Sprint("round ", round))
			tc.advance(3 * time.Second)
		}
		if n := fetches.Load(); n > 0 {
			t.Errorf("%d repairs, want none", n)
		}
	})
}

func TestFailingRepairsBackOff(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		var failing atomic.Bool
		nodes, fetches := tc.countFetches(4, func([]byte) bool { return true }, func(node int) bool { return node == 3 && failing.Load() })
		failing.Store(true)
		publishParts(t, nodes[0], string(make([]byte, 2000))) // only announced
		tc.advance(2 * time.Minute)
		fetches.Store(0)
		tc.advance(2 * time.Minute)
		if n := fetches.Load(); n == 0 || n > 20 { // the announced record is retried every 10 s too
			t.Errorf("%d fetches in two minutes, want 1 to 20", n)
		}
	})
}

// A stopping task keeps serving for only a second after its endpoints were removed.
func TestLargeChangesOfManyNodesArriveWithinASecond(t *testing.T) {
	// memberlist picks its targets at random, so in about one run in 70, a node misses one of the 264
	// deliveries. A repair starts after repairAfterAcks probes, and must deliver it within maxDelay.
	const maxLate, step, maxDelay = 2, 500 * time.Millisecond, 5 * time.Second
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(12)
		tc.advance(20 * time.Second)
		// Each node publishes again after 6 s, which is longer than maxDelay.
		rounds := 2 * len(nodes)
		partsOf := func(round int) []string {
			return slices.Repeat([]string{fmt.Sprint("round ", round)}, 17) // too many to broadcast
		}
		lacking := func(round int) (deliveries []string) {
			for i, n := range nodes {
				if round >= 0 && round < rounds && !slices.Equal(partStrings(n.member(idOf(round%len(nodes)))), partsOf(round)) {
					deliveries = append(deliveries, fmt.Sprintf("round %d on node %d", round, i))
				}
			}
			return deliveries
		}
		var late []string
		for round := range rounds + int(maxDelay/step) {
			if round < rounds {
				publishParts(t, nodes[round%len(nodes)], partsOf(round)...)
			}
			tc.advance(step)
			late = append(late, lacking(round-1)...)
			if missing := lacking(round + 1 - int(maxDelay/step)); missing != nil {
				t.Errorf("these deliveries took over %v: %q", maxDelay, missing)
			}
		}
		if len(late) > maxLate {
			t.Errorf("%d deliveries took over a second, want at most %d: %q", len(late), maxLate, late)
		}
	})
}
