package server

import (
	"context"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

func TestSingleWitnessGraceExpires(t *testing.T) {
	a, b := cluster.ID{1}, cluster.ID{2}
	one, two, none := []cluster.ID{a}, []cluster.ID{a, b}, []cluster.ID(nil)
	type round struct {
		after     time.Duration
		self      bool
		witnesses []cluster.ID
		want      bool
	}
	for _, c := range []struct {
		name   string
		rounds []round
	}{
		{"no witness", []round{{0, false, none, false}}},
		{"the leader reaches it", []round{{0, true, none, true}, {time.Hour, true, none, true}}},
		{"one witness", []round{{0, false, one, true}, {singleWitnessGrace - 1, false, one, true}, {1, false, one, false}}},
		{"two witnesses", []round{{0, false, two, true}, {time.Hour, false, two, true}}},
		{"alternating witnesses", []round{{0, false, one, true}, {20 * time.Second, false, []cluster.ID{b}, true}, {20 * time.Second, false, one, true}}},
		{"two witnesses, then one", []round{{0, false, two, true}, {singleWitnessGrace, false, one, true}, {singleWitnessGrace, false, one, false}}},
		{"one witness, and the leader once", []round{{0, false, one, true}, {singleWitnessGrace - 1, true, none, true}, {1, false, one, true}, {singleWitnessGrace, false, one, false}}},
		{"one witness, then none", []round{{0, false, one, true}, {time.Second, false, none, false}}},
	} {
		var d probeState
		now := time.Unix(1000, 0)
		for i, r := range c.rounds {
			now = now.Add(r.after)
			next, reachable := d.update(r.self, r.witnesses, now)
			if reachable != r.want || reachable && !now.Before(next.until) {
				t.Errorf("%s: round %d: reachable = %v for %v, want %v", c.name, i, reachable, next.until.Sub(now), r.want)
			}
			d = next
		}
	}
}

func TestLeaseRenewalWaitsForMarkDown(t *testing.T) {
	var l leaseTable
	start := time.Unix(1000, 0)
	l.startTerm(start)
	l.renew(nodeID, start.Add(2*time.Second))
	if _, silent := l.beginMarkDown(nodeID, start.Add(time.Second)); silent {
		t.Error("a node with a newer heartbeat can be marked down")
	}
	decided, silent := l.beginMarkDown(nodeID, start.Add(3*time.Second))
	if !silent {
		t.Fatal("a silent node cannot be marked down")
	}
	if _, again := l.beginMarkDown(nodeID, start.Add(3*time.Second)); again {
		t.Error("two concurrent mark-downs were allowed")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	l.awaitMarkDown(ctx, nodeID) // a canceled caller does not wait
	l.awaitMarkDown(t.Context(), otherID)
	renewed := make(chan struct{})
	go func() { defer close(renewed); l.awaitMarkDown(t.Context(), nodeID) }()
	select {
	case <-renewed:
		t.Error("the renewal returned before the mark-down finished")
	default:
	}
	decided()
	<-renewed
	l.resetAll(start.Add(time.Minute))
	if _, silent := l.beginMarkDown(nodeID, start.Add(time.Minute-1)); silent {
		t.Error("a stalled leader marked a node down")
	}
}

func TestNodeIsSuspectWithoutGossipAndLease(t *testing.T) {
	const lease = leaseTTL
	for _, c := range []struct {
		name  string
		state livenessState
		want  livenessVerdict
		next  time.Duration
	}{
		{"heartbeating, alive in gossip", livenessState{time.Second, cluster.MemberAlive, time.Hour, false}, verdictAlive, time.Second},
		{"heartbeating, dead in gossip", livenessState{time.Second, cluster.MemberDead, time.Hour, false}, verdictAlive, time.Second},
		{"silent, alive in gossip", livenessState{time.Hour, cluster.MemberAlive, time.Hour, false}, verdictNoHeartbeat, livenessInterval},
		{"silent and dead", livenessState{lease, cluster.MemberDead, 0, false}, verdictSuspect, 0},
		{"silent and dead, restarting", livenessState{lease, cluster.MemberDead, 10 * time.Second, true}, verdictAlive, restartGrace - 10*time.Second},
		{"silent and dead, restarting for too long", livenessState{time.Hour, cluster.MemberDead, restartGrace, true}, verdictSuspect, 0},
		{"silent, unknown to gossip", livenessState{lease, 0, 0, false}, verdictAlive, restartGrace - lease},
		{"long silent, unknown to gossip", livenessState{restartGrace, 0, 0, false}, verdictSuspect, 0},
		{"left gracefully", livenessState{0, cluster.MemberLeft, 0, false}, verdictLeft, 0},
	} {
		if got, next := c.state.evaluate(lease); got != c.want || next != c.next {
			t.Errorf("%s: verdict %d, again after %v; want %d, %v", c.name, got, next, c.want, c.next)
		}
	}
	for nodes, want := range map[int]time.Duration{0: lease, 1: lease, 1000: lease, 1001: 2 * lease, 5000: 5 * lease} {
		if got := leaseTTLFor(nodes); got != want {
			t.Errorf("leases among %d nodes last %v, want %v", nodes, got, want)
		}
	}
}

// A node may send a heartbeat before it is in the state. Its lease counts from that heartbeat.
func TestLeaseOfRegisteringNodeIsNotPruned(t *testing.T) {
	var l leaseTable
	begin := time.Unix(1_700_000_000, 0)
	l.startTerm(begin)
	lastHeard := begin.Add(time.Hour)
	l.renew(nodeID, lastHeard)
	nobody := func(cluster.ID) bool { return false }
	l.prune(nobody, lastHeard.Add(time.Second))
	if last := l.lastRenewal(nodeID); !last.Equal(lastHeard) {
		t.Errorf("the last renewal changed from %v to %v", lastHeard, last)
	}
	l.prune(nobody, lastHeard.Add(time.Hour))
	if last := l.lastRenewal(nodeID); !last.Equal(begin) {
		t.Errorf("last renewal of a node that never registered = %v, want %v", last, begin)
	}
}

// A removed node stays alive in gossip as long as it has the key. Its allocations are rescheduled,
// and key rotation does not wait for it.
func TestRemovedNodeIsMarkedDownWhileRunning(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	l := &testServer{Server: a.Server, t: t}
	removed, remaining := serverID(7), serverID(8)
	joins := func(id cluster.ID) {
		_, err := a.Apply(t.Context(), &state.SetMeta{At: 1, Key: metakey.MemberPrefix + id.String(), Value: []byte("{}")})
		r.must(err)
		l.registerNode(id, 1000)
		r.updateGossip(func() {
			r.members[id] = cluster.Member{State: cluster.MemberAlive, Since: time.Now(), Record: cluster.Record{Node: id}}
		})
	}
	joins(removed)
	l.register(newJob("web", 1, 100))
	l.eventually("work", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "web")) == 1 && noPendingEvals(sn) })
	joins(remaining)
	r.must(a.RemoveMember(t.Context(), "", removed))
	l.eventually("the allocations to be rescheduled", func(sn *state.Snapshot) bool {
		allocs := activeAllocs(sn, "web")
		return len(allocs) == 1 && allocs[0].NodeID == remaining
	})
	if asked := a.liveness.chooseWitnesses(remaining); len(asked) > 0 {
		t.Errorf("witnesses = %v, want none", asked)
	}
	ring, err := a.RotateKeyring(t.Context(), "")
	r.must(err)
	r.eventually("a new gossip key", func() bool {
		now, err := a.KeyringView()
		r.must(err)
		for _, id := range []cluster.ID{a.id, remaining} { // as nodes report when they query the keyring
			a.Holds(id, now.Version)
		}
		return !now.Rotating && now.Version > ring.Version
	})
}
