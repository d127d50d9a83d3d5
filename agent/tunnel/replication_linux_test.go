package tunnel

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/lan"
)

// The LAN stands in for the tunnel. Package e2e/hosts tests the rules with DRBD's own sockets.
func TestPortGuard(t *testing.T) {
	t.Parallel()
	const first, last = cluster.ReplicationPortBase, cluster.ReplicationPortBase + cluster.MaxReplicatedVolumes - 1
	network := lan.New(t, lan.Config{})
	guarded, err := network.Machine("guarded")
	check(t, err)
	other, err := network.Machine("other")
	check(t, err)
	for family, own := range guarded.Addresses() {
		peer := other.Addresses()[family : family+1]
		for _, c := range []struct {
			name, link string
			from, to   *lan.Machine
			nodes      []netip.Addr
			replicates []netip.Addr
			port       uint16
			want       string
		}{
			{"from a node with replicas", "eth0", other, guarded, peer, peer, first, "refused"},
			{"from a node without replicas", "eth0", other, guarded, peer, nil, last, "dropped in input"},
			{"from outside the tunnel", "clt0", other, guarded, peer, peer, first, "dropped in input"},
			{"from a local process", "eth0", guarded, guarded, peer, peer, first, "dropped in input"},
			{"to another port", "eth0", other, guarded, peer, nil, last + 1, "refused"},
			{"from a process to a node", "eth0", guarded, other, peer, nil, first, "dropped in output"},
			{"from a process to an allocation", "eth0", guarded, other, nil, nil, first, "refused"},
			{"leaving outside the tunnel", "clt0", guarded, other, nil, nil, first, "dropped in postrouting"},
		} {
			guard := &portGuard{c.link, own, map[string][]netip.Addr{allNodes: c.nodes, replicaNodes: c.replicates}}
			check(t, guarded.Do(guard.write))
			if out, err := guarded.Command(t.Context(), "sh", "-c", "nft list ruleset | unshare --net nft -f -").CombinedOutput(); err != nil || len(out) > 0 {
				t.Errorf("%s: nft cannot load its own listing: %v\n%s", c.name, err, out)
			}
			if got := dialOutcome(t, guarded, c.from, netip.AddrPortFrom(c.to.Addresses()[family], c.port)); got != c.want {
				t.Errorf("%s, at %s: %s, want %s", c.name, own, got, c.want)
			}
		}
	}
}

func TestReplicasKeepPeersThatGossipLacks(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, "a", "b")
	a, b := tc.nodes[0], tc.nodes[1]
	at := b.addAllocation(5, false)
	eventually(t, "a response", time.Minute, func() bool { _, err := a.reaches(at, "hello"); return err == nil })
	a.kill()
	b.kill()
	a.restart(func(c *agentConfig) { c.Replicas, c.Members = true, c.Members+".none" })
	a.command("replication")
	_, err := a.reachesWithin(at, "hello", time.Minute)
	check(t, err)
}

// dialOutcome connects to a closed port, and waits for the refusal or for a drop rule to count it.
func dialOutcome(t *testing.T, guarded, from *lan.Machine, to netip.AddrPort) string {
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() { _, err := from.DialContext(ctx, "tcp", to.String()); result <- err; close(result) }()
	defer func() { cancel(); <-result }()
	for {
		listing, err := guarded.Command(ctx, "nft", "list ruleset").Output()
		check(t, err)
		outcome := ""
		for chain := range strings.SplitSeq(string(listing), "chain ") {
			if strings.Count(chain, "packets ") > strings.Count(chain, "packets 0") {
				outcome = "dropped in " + strings.Fields(chain)[0]
			}
		}
		if outcome == "" && len(result) > 0 {
			words := strings.Fields((<-result).Error())
			outcome = words[len(words)-1]
		}
		if outcome != "" {
			check(t, guarded.Command(ctx, "nft", "flush ruleset").Run())
			return outcome
		}
	}
}
