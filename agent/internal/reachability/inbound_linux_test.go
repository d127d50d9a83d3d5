package reachability

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestUnreachedAfterConsecutiveMisses(t *testing.T) {
	for _, c := range []struct {
		rounds string // two digits per round: answered and reached
		want   bool
	}{
		{"00 00 00", false}, {"30 00", false}, {"30 30", true}, {"30 00 10", true}, {"30 31 30", false}, {"30 30 00", true}, {"30 30 32", false},
	} {
		var r inboundState
		for _, round := range strings.Fields(c.rounds) {
			r = r.update(int(round[0]-'0'), int(round[1]-'0'), false)
		}
		if r.unreached != c.want {
			t.Errorf("%s: unreached %t, want %t", c.rounds, r.unreached, c.want)
		}
	}
}

func TestMoreNodesProbeOnlyAfterAFailure(t *testing.T) {
	for failing, want := range [][]int{{1}, {1, maxProbers}} {
		var requested []int
		_, reached := probeRound(t.Context(), func(_ context.Context, n int) (int, int) {
			requested = append(requested, n)
			return n, n - failing
		})
		if reached == 0 || !slices.Equal(requested, want) {
			t.Errorf("%d failing probes: %d succeeded after requests to %v nodes, want a success after %v", failing, reached, requested, want)
		}
	}
}

func TestWarningsNameBlockedPorts(t *testing.T) {
	unreachable := cluster.Record{Name: "three", RPC: "10.8.0.2:4647", Unreached: true, Unheard: true}
	firewalled := cluster.Record{Name: "two", RPC: "10.0.0.2:4647", Unreached: true, Tunnel: &cluster.Tunnel{Port: 4649}}
	noUDP := cluster.Record{Name: "four", RPC: "10.0.0.4:4647", Unheard: true}
	members := []cluster.Member{{Record: unreachable, State: cluster.MemberDead}, {Record: unreachable, State: cluster.MemberLeft}, {Record: noUDP, State: cluster.MemberAlive},
		{Record: firewalled, State: cluster.MemberAlive},
		{Record: cluster.Record{Name: "one"}, State: cluster.MemberAlive}}
	got := strings.Join(Warnings(members, func(cluster.ID) string { return "10.0.0.4:5648" }), "\n")
	const want = "Node three advertises 10.8.0.2:4647, but no other node can reach it there: allow TCP ports 4647 and 5648 and UDP port 5648 to it, or start its agent with -advertise and an address that other nodes can reach.\n" +
		"Node four can neither send nor receive gossip packets, so it learns of changes later than other nodes: allow UDP port 5648 in both directions.\n" +
		"Node two advertises 10.0.0.2:4647, but no other node can reach it there: allow TCP ports 4647 and 5648 and UDP ports 5648 and 4649 to it, or start its agent with -advertise and an address that other nodes can reach."
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
