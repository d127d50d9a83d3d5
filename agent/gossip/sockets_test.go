package gossip_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/cluster"
)

// Join, publish, ping and crash over real sockets on 127.0.0.1.
func TestRealSockets(t *testing.T) {
	tc := newTestCluster(t, 1)
	var nodes []*node
	for i := range 3 {
		c := tc.config(i)
		c.Bind = "127.0.0.1:0"
		if i == 1 {
			c.Bind, c.Advertise = "0.0.0.0:0", "127.0.0.1"
		}
		c.Peers = nil
		if i > 0 {
			peers := []string{nodes[0].at.String()}
			c.Peers = func() []string { return peers }
		}
		c.Fetch = func(_ context.Context, from cluster.ID, request []byte) ([]byte, error) {
			tc.mu.Lock()
			n := tc.nodes[from]
			tc.mu.Unlock()
			if n == nil {
				return nil, errors.New("nobody there")
			}
			return n.HandleFetch(request)
		}
		g, err := gossip.Open(c)
		if err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, tc.run(g, c.ID, g.Address()))
		publishParts(t, nodes[i], fmt.Sprintf("I am %d", i), "and more")
	}
	defer tc.stopAll()
	await(t, nodes, "all know all", func() bool {
		return agree(nodes, func(i int) []string { return []string{fmt.Sprintf("I am %d", i), "and more"} })
	})
	if took, err := nodes[0].Ping(idOf(2)); err != nil {
		t.Error(err)
	} else {
		t.Logf("ping failed after %v: %v", took, err)
	}
	start := time.Now()
	nodes[2].stop(tc)
	rest := nodes[:2]
	await(t, rest, "dead", func() bool { return allSeeState(rest, idOf(2), cluster.MemberDead) })
	t.Logf("all nodes detected the failure after %v", time.Since(start))
	if since := nodes[0].member(idOf(2)).Since; !strings.Contains(since.String(), " m=") {
		t.Errorf("Since = %v, want a monotonic clock reading", since)
	}
	if _, err := nodes[0].Ping(idOf(2)); err == nil {
		t.Error("Ping of a dead node succeeded")
	}
	if got := partStrings(nodes[0].member(idOf(2))); !slices.Equal(got, []string{"I am 2", "and more"}) {
		t.Errorf("the dead node's record = %q, want its last publication", got)
	}
}

// await waits for the condition, and checks it whenever a node's view changes.
func await(t *testing.T, nodes []*node, what string, ok func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	changed := make(chan struct{}, 1)
	for _, n := range nodes {
		go func() {
			for version := uint64(0); ; {
				v, err := n.Wait(ctx, version)
				if err != nil {
					return
				}
				version = v.Version
				select {
				case changed <- struct{}{}:
				default:
				}
			}
		}()
	}
	for !ok() {
		select {
		case <-changed:
		case <-ctx.Done():
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}
