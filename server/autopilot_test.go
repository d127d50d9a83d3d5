package server

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// parsePeers parses one letter per server, in ID order: V is a live voter, v a dead voter, o a
// voter that has been dead for a day, N a caught-up non-voter, b a lagging non-voter, n a dead
// non-voter, A a new server, and L a peer that left.
func parsePeers(text string) []raftPeer {
	var peers []raftPeer
	for i, letter := range text {
		p := raftPeer{id: cluster.ID{byte(i + 1)}, inConfig: letter != 'A', voter: strings.ContainsRune("VvoL", letter),
			alive: strings.ContainsRune("VNbAL", letter), left: letter == 'L', caughtUp: strings.ContainsRune("VN", letter)}
		switch letter {
		case 'v', 'n':
			p.deadFor = time.Minute
		case 'o':
			p.deadFor = deadServerTimeout
		}
		peers = append(peers, p)
	}
	return peers
}

func TestNextMembershipChange(t *testing.T) {
	for _, c := range []struct{ servers, want string }{
		{"V", ""},
		{"VA", "add 2"},
		{"Vb", ""},
		{"VN", "promote 2"},
		{"VV", ""},
		{"VVN", "promote 3"},
		{"VVVN", ""}, // four voters would be no safer than three
		{"VVVNA", "add 5"},
		{"VVVNN", "promote 4"},
		{"VVVVN", "promote 5"},
		{"VVVVV", ""},
		{"VVVVVNN", ""},
		{"VVVVVVV", "demote 7"},
		{"VVv", ""}, // two of three are a quorum; two of two would be no better
		{"VVvA", "add 4"},
		{"VVvb", ""},
		{"VVvN", "promote 4"},
		{"VVvV", "remove 3"},
		{"Vvv", ""},
		{"VVo", "remove 3"},
		{"Vo", ""}, // never without a live quorum
		{"VVVV", "demote 4"},
		{"VVVL", "remove 4"},
		{"VVL", "remove 3"},
		{"VVVn", ""},
		{"VVVVv", ""},
		{"VVVVVv", "remove 6"},
	} {
		change := nextMembershipChange(parsePeers(c.servers), cluster.ID{1}, defaultAutopilotConfig)
		got := ""
		if change.op != opNone {
			got = fmt.Sprintf("%s %d", change.op, change.peer.id[0])
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", c.servers, got, c.want)
		}
	}
}

// A change that Raft rejects is retried with growing backoff, and does not block other changes.
func TestRejectedMembershipChangeBacksOff(t *testing.T) {
	refusals := changeBackoffs{}
	for _, step := range []struct {
		servers string
		now     time.Duration
		want    string
		refuse  bool
	}{
		{"VAA", 0, "add 2", true},
		{"VAA", 100 * time.Millisecond, "add 3", false},
		{"VAN", 200 * time.Millisecond, "promote 3", false},
		{"VAV", 300 * time.Millisecond, "", false},
		{"VNV", 400 * time.Millisecond, "promote 2", false}, // a different change for the same server
		{"VAV", changeBackoff.Min, "add 2", true},
		{"VAV", 2*changeBackoff.Min + changeBackoff.Min/2, "", false},
		{"VLV", 2*changeBackoff.Min + changeBackoff.Min/2, "remove 2", false},
		{"VAV", 3 * changeBackoff.Min, "add 2", false},
	} {
		peers := parsePeers(step.servers)
		next := refusals.mark(peers, step.now, time.Hour)
		change, got := nextMembershipChange(peers, cluster.ID{1}, defaultAutopilotConfig), ""
		if change.op != opNone {
			got = fmt.Sprintf("%s %d", change.op, change.peer.id[0])
		}
		if got != step.want {
			t.Errorf("%s after %v: %q, want %q", step.servers, step.now, got, step.want)
		}
		if rests := peers[1].backoffOp != opNone; rests != (next <= changeBackoff.Max) {
			t.Errorf("%s after %v: next check in %v, want it within changeBackoff.Max = %v", step.servers, step.now, next, rests)
		}
		if step.refuse {
			refusals.recordFailure(change, step.now)
		}
	}
}

// useLegacyAddresses sets the peers' Raft addresses to their network addresses, as release 8048afd
// did. The servers must be stopped or be the leader. A follower is removed and added again, because
// changing its address in place is a data race in Raft, whose replication reads it without a lock.
func useLegacyAddresses(leader *clusterServer, servers ...*clusterServer) {
	leader.t.Helper()
	for _, s := range servers {
		id := raft.ServerID(s.id.String())
		if s != leader {
			leader.must(leader.raftNode.raft.RemoveServer(id, 0, 0).Error())
		}
		leader.must(leader.raftNode.raft.AddVoter(id, raft.ServerAddress(s.Address()), 0, 0).Error())
	}
}

// One new server reuses the address of a dead server, and another that of a server that has moved.
// Both become peers, even in a configuration from the first release.
func TestServerAddressCanBeReused(t *testing.T) {
	// Not parallel: another test could take a port between its two uses.
	r, a, b, c := startThreeServers(t)
	c.stop()
	useLegacyAddresses(a, a, c)
	d := r.startAt(c.Address(), 4)
	r.eventually("the new server in place of the old", func() bool {
		voters := a.Progress().Voters
		return len(voters) == 3 && slices.Contains(voters, d.id) && !slices.Contains(voters, c.id)
	})
	old := b.Address()
	b.stop()
	useLegacyAddresses(a, b)
	b = r.start(2, 1, 4)
	e := r.startAt(old, 5)
	r.eventually("Raft membership", func() bool { return slices.Contains(a.Progress().Seats, e.id) })
	writeMeta(r, "after", a, b, d, e)
	r.eventually("copies", func() bool { return b.has("after") && d.has("after") && e.has("after") })
	if strings.Contains(a.log.String(), "failed, restarting") {
		t.Error("a leader loop failed and was restarted")
	}
}

// The returning server's own Raft configuration does not contain the current leader.
func TestReturningServerFollowsUnknownLeader(t *testing.T) {
	t.Parallel()
	r, a, b, c := startThreeServers(t)
	c.stop()
	d := r.start(4, 1, 2)
	r.eventually("the new server to replace the offline one", func() bool {
		voters := a.Progress().Voters
		return len(voters) == 3 && slices.Contains(voters, d.id) && !slices.Contains(voters, c.id)
	})
	lead := func() bool { // it may lose leadership again on a busy host
		for _, s := range []*clusterServer{a, b} {
			if s.Leadership().Self {
				_, _ = s.Transfer(d.id)
			}
		}
		return d.Leadership().Self
	}
	r.eventually("the new server to lead", lead)
	c = r.start(3, 1, 2)
	r.eventually("the new server's write", func() bool {
		if lead() {
			_, _ = d.Apply(context.Background(), &state.SetMeta{At: 1, Key: "after", Value: []byte("here")})
		}
		return c.has("after")
	})
}

// Raft rejects a new server, because a peer with an invalid ID has its address. The leader keeps
// leading and adds other servers.
func TestRejectedPeerDoesNotBlockOthers(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	taken := raftAddress(raft.ServerID(serverID(2).String()))
	r.must(a.raftNode.raft.AddNonvoter("somebody", taken, 0, 0).Error())
	b := r.start(2, 1)
	r.eventually("a refusal", func() bool { return strings.Contains(a.log.String(), "duplicate address") })
	c := r.start(3, 1)
	r.eventually("Raft membership", func() bool { return slices.Contains(a.Progress().Voters, c.id) })
	if !a.Leadership().Self || strings.Contains(a.log.String(), "failed, restarting it") {
		t.Error("the server lost leadership, or a leader loop failed")
	}
	r.must(a.raftNode.raft.RemoveServer("somebody", 0, 0).Error())
	r.waitForVoters(3, a, b, c)
}

// A dead peer is removed after one leader has observed it for a day, regardless of the wall clock.
func TestDeadServerTimeoutUsesLeaderClock(t *testing.T) {
	self, gone := cluster.ID{1}, deadSince{}
	nextChange := func(servers string, now time.Duration) string {
		peers := parsePeers(servers) // the deadFor values that this sets must be ignored
		gone.update(peers, now)
		change := nextMembershipChange(peers, self, defaultAutopilotConfig)
		if change.op == opNone {
			return ""
		}
		return fmt.Sprintf("%s %d", change.op, change.peer.id[0])
	}
	const day = deadServerTimeout
	for _, step := range []struct {
		servers string
		now     time.Duration
		want    string
	}{
		{"VVo", 0, ""}, // dead for a day by the wall clock
		{"VVo", day - time.Second, ""},
		{"VVV", day - time.Second/2, ""}, // briefly alive
		{"VVo", day, ""},
		{"VVo", 2*day - time.Second, ""},
		{"VVo", 2 * day, "remove 3"},
		{"VVv", 2 * day, "remove 3"},
	} {
		if got := nextChange(step.servers, step.now); got != step.want {
			t.Errorf("%s after %v: %q, want %q", step.servers, step.now, got, step.want)
		}
	}
	gone = deadSince{} // a new leader
	if got := nextChange("VVo", 3*day); got != "" {
		t.Errorf("a new leader: %q, want no change", got)
	}
	if nextChange("VV", 3*day); len(gone) > 0 {
		t.Errorf("servers outside Raft are still tracked: %v", gone)
	}
}

// The test applies membership changes to random clusters until none is left. It checks that this
// terminates, that a live quorum is never lost, and that the number of voters is one, two or odd
// once all live servers have caught up.
func TestMembershipChangesConverge(t *testing.T) {
	for seed := range uint64(2000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		text := "V"
		for range rng.IntN(8) {
			text += string("VvoNnAL"[rng.IntN(7)])
		}
		peers := parsePeers(text)
		decides := hasQuorum(peers)
		if !decides {
			continue // there would be no leader
		}
		for step := 0; ; step++ {
			change := nextMembershipChange(peers, cluster.ID{1}, defaultAutopilotConfig)
			if change.op == opNone {
				break
			}
			if step > 40 {
				t.Fatalf("%s does not converge: %+v", text, change)
			}
			peers = withChange(peers, change)
			if !hasQuorum(peers) {
				t.Fatalf("%s: no quorum after %s", text, change.op)
			}
		}
		voters, dead := 0, 0
		for _, p := range peers {
			if p.voter {
				voters++
				if !p.alive {
					dead++
				}
			}
		}
		if voters > maxVoters || voters > 2 && voters%2 == 0 {
			t.Errorf("%s converges to %d voters (%d dead), want at most %d, and an odd number above 2", text, voters, dead, maxVoters)
		}
	}
}

func hasQuorum(peers []raftPeer) bool {
	voters, alive := 0, 0
	for _, p := range peers {
		if p.voter {
			voters++
			if p.alive {
				alive++
			}
		}
	}
	return 2*alive > voters
}

// withChange returns the peers after the change.
func withChange(peers []raftPeer, change membershipChange) []raftPeer {
	var after []raftPeer
	for _, p := range peers {
		if p.id == change.peer.id {
			switch change.op {
			case opAdd:
				p.inConfig, p.caughtUp = true, true
			case opPromote:
				p.voter = true
			case opDemote:
				p.voter = false
			case opRemove:
				if p.inConfig, p.voter = false, false; !p.alive || p.left {
					continue
				}
			}
		}
		after = append(after, p)
	}
	return after
}

func TestAutopilotConfigLimitsCleanup(t *testing.T) {
	for _, c := range []struct {
		servers   string
		cleanup   bool
		minQuorum uint
		want      membershipOp
	}{
		{"VVvV", true, 3, opRemove},
		{"VVvV", true, 4, opNone},
		{"VVvV", false, 0, opNone},
		{"VVo", true, 2, opRemove},
		{"VVo", true, 3, opNone},
		{"VVo", false, 0, opNone},
		{"VVL", false, 3, opRemove}, // it left, so it is not cleaned up as dead
	} {
		config := defaultAutopilotConfig
		config.CleanupDeadServers, config.MinQuorum = c.cleanup, c.minQuorum
		if got := nextMembershipChange(parsePeers(c.servers), cluster.ID{1}, config).op; got != c.want {
			t.Errorf("%+v: got %q, want %q", c, got, c.want)
		}
	}
}

// A server that falls behind starts its stabilization time again.
func TestPromotionWaitsForStabilization(t *testing.T) {
	stable := caughtUpSince{}
	for second, step := range []struct {
		servers string
		want    membershipOp
	}{{"VVN", opNone}, {"VVN", opNone}, {"VVb", opNone}, {"VVN", opNone}, {"VVN", opNone}, {"VVN", opPromote}} {
		peers := parsePeers(step.servers)
		stable.holdBack(peers, time.Duration(second)*time.Second, 2*time.Second)
		if got := nextMembershipChange(peers, cluster.ID{1}, defaultAutopilotConfig).op; got != step.want {
			t.Errorf("after %d s: got %q, want %q", second, got, step.want)
		}
	}
}
