package gossip_test

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
)

func TestPublishReachesAllNodes(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(5)
		publishParts(t, nodes[3], "one", "two", "three")
		took := tc.eventually(2*time.Second, "all nodes have three parts", func() bool {
			return !slices.ContainsFunc(nodes, func(n *node) bool {
				return !slices.Equal(partStrings(n.member(idOf(3))), []string{"one", "two", "three"})
			})
		})
		t.Logf("the change reached all nodes after %v", took)
		publishParts(t, nodes[3], "one")
		tc.eventually(2*time.Second, "all nodes have one part", func() bool {
			return !slices.ContainsFunc(nodes, func(n *node) bool { return !slices.Equal(partStrings(n.member(idOf(3))), []string{"one"}) })
		})
	})
}

// countLate counts the crashes that took over three seconds to detect. The probe order is random,
// so with five nodes about one in fifty does.
func countLate(took []time.Duration) (n int) {
	for _, one := range took {
		if one > 3*time.Second {
			n++
		}
	}
	return n
}

func TestCrashIsDetectedWithinThreeSeconds(t *testing.T) {
	for _, size := range []int{2, 3, 5} {
		var all []time.Duration
		for seed := range uint64(5) {
			runSimulated(t, seed, func(t *testing.T, tc *testCluster) {
				nodes := tc.startAll(size)
				tc.advance(30*time.Second + time.Duration(seed)*37*time.Millisecond)
				tc.net.Isolate(addrOf(1))
				rest := slices.Delete(slices.Clone(nodes), 1, 2)
				all = append(all, tc.eventually(6*time.Second, "dead everywhere", func() bool { return allSeeState(rest, idOf(1), cluster.MemberDead) }))
				if got := partStrings(nodes[0].member(idOf(1))); !slices.Equal(got, []string{"I am 1"}) {
					t.Errorf("the dead node's record is %q, want its last publication", got)
				}
			})
		}
		t.Logf("%d nodes: all detected the crash within %v", size, slices.Max(all))
		if countLate(all) > 2 {
			t.Errorf("detection times = %v, want at most 2 late ones", all)
		}
	}
}

// After a partition a node has a degraded health score and probes slowly. With two or three nodes,
// no other node corrects that.
func TestCrashAfterPartitionIsDetectedInTime(t *testing.T) {
	for _, size := range []int{2, 3} {
		var all []time.Duration
		for seed := range uint64(10) {
			runSimulated(t, seed, func(t *testing.T, tc *testCluster) {
				nodes := tc.startAll(size)
				tc.net.Isolate(addrOf(1))
				rest := slices.Delete(slices.Clone(nodes), 1, 2)
				tc.eventually(6*time.Second, "dead everywhere", func() bool { return allSeeState(rest, idOf(1), cluster.MemberDead) })
				tc.advance(20 * time.Second)
				tc.net.Heal()
				tc.eventually(30*time.Second, "back", func() bool {
					return agree(nodes, func(i int) []string { return []string{fmt.Sprintf("I am %d", i)} })
				})
				tc.advance(1500 * time.Millisecond)
				tc.net.Isolate(addrOf(1))
				all = append(all, tc.eventually(6*time.Second, "dead again", func() bool { return allSeeState(rest, idOf(1), cluster.MemberDead) }))
			})
		}
		t.Logf("%d nodes: a crash 1.5 s after a recovery was detected within %v", size, slices.Max(all))
		if countLate(all) > 2 {
			t.Errorf("detection times = %v, want at most 2 late ones", all)
		}
	}
}

func TestPartitionHealsAutomatically(t *testing.T) {
	for seed := range uint64(3) {
		runSimulated(t, seed, func(t *testing.T, tc *testCluster) {
			nodes := tc.startAll(5)
			one := []netip.AddrPort{addrOf(0), addrOf(1)}
			other := []netip.AddrPort{addrOf(2), addrOf(3), addrOf(4)}
			tc.net.Split(one, other)
			// The two-node side gets no confirmations of its suspicions, so detection takes up to
			// six times as long.
			tc.eventually(15*time.Second, "cut", func() bool {
				return allSeeState(nodes[:2], idOf(4), cluster.MemberDead) && allSeeState(nodes[2:], idOf(0), cluster.MemberDead)
			})
			for i, n := range nodes {
				publishParts(t, n, fmt.Sprintf("%d in the cut", i), "more")
			}
			tc.advance(time.Minute)
			tc.net.Heal()
			took := tc.eventually(30*time.Second, "the partition has healed", func() bool {
				return agree(nodes, func(i int) []string { return []string{fmt.Sprintf("%d in the cut", i), "more"} })
			})
			t.Logf("healed %v after the partition", took)
		})
	}
}

func TestSustainedLossCausesFewFalsePositives(t *testing.T) {
	testhost.Slow(t)
	runSimulated(t, 7, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(5)
		tc.net.SetLoss(0.3)
		tc.advance(30 * time.Second)
		start := time.Now()
		deaths := 0
		was := map[[2]int]bool{}
		for time.Since(start) < 10*time.Minute {
			for i, n := range nodes {
				for j := range nodes {
					dead := n.member(idOf(j)).State == cluster.MemberDead
					if dead && !was[[2]int{i, j}] {
						deaths++
					}
					was[[2]int{i, j}] = dead
				}
			}
			tc.advance(100 * time.Millisecond)
		}
		t.Logf("30 %% loss, 5 nodes, 10 minutes: %d false positives", deaths)
		if deaths > 60 {
			t.Errorf("%d false positives, want at most 60", deaths)
		}
		tc.net.SetLoss(0)
		tc.eventually(30*time.Second, "all nodes are alive again", func() bool {
			return agree(nodes, func(i int) []string { return []string{fmt.Sprintf("I am %d", i)} })
		})
	})
}

func TestSuspendedNodeRejoins(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(3)
		tc.net.Suspend(addrOf(2))
		tc.eventually(6*time.Second, "dead", func() bool { return allSeeState(nodes[:2], idOf(2), cluster.MemberDead) })
		publishParts(t, nodes[0], "news")
		tc.advance(2 * time.Minute)
		tc.net.Resume(addrOf(2))
		took := tc.eventually(30*time.Second, "back", func() bool {
			return agree(nodes, func(i int) []string { return []string{[]string{"news", "I am 1", "I am 2"}[i]} })
		})
		t.Logf("rejoined after %v", took)
	})
}

func TestWipedNodeWithNewRegistrationIsNewer(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(3)
		for i := range 20 {
			publishParts(t, nodes[2], fmt.Sprintf("edition %d", i))
		}
		tc.advance(5 * time.Second)
		nodes[2].stop(tc)
		c := tc.config(2)
		c.Registration = 9
		nodes[2] = tc.startAt(addrOf(2), c)
		publishParts(t, nodes[2], "wiped")
		tc.eventually(5*time.Second, "the wiped node's new record", func() bool {
			return agree(nodes, func(i int) []string { return []string{[]string{"I am 0", "I am 1", "wiped"}[i]} })
		})
	})
}

// A node that lost its start count but kept its registration learns its old version from the
// others.
func TestRestoredNodeSupersedesOwnOldRecord(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(3)
		for i := range 20 {
			publishParts(t, nodes[2], fmt.Sprintf("edition %d", i))
		}
		tc.advance(5 * time.Second)
		nodes[2].stop(tc)
		nodes[2] = tc.start(2)
		publishParts(t, nodes[2], "after the backup", "a")
		took := tc.eventually(20*time.Second, "its word", func() bool {
			return slices.Equal(partStrings(nodes[0].member(idOf(2))), []string{"after the backup", "a"}) && slices.Equal(partStrings(nodes[1].member(idOf(2))), []string{"after the backup", "a"})
		})
		t.Logf("accepted after %v", took)
		// The node is not treated as a duplicate for long; the conflict counter covers only equal
		// versions.
		if m := nodes[2].member(idOf(2)); m.Edition <= 20 {
			t.Errorf("edition = %d, want it above the previous 20", m.Edition)
		}
	})
}

func TestAddressChangeTakesEffectImmediately(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(3)
		tc.advance(10 * time.Second)
		tc.net.Isolate(addrOf(2))
		c := tc.config(2)
		c.Registration = 2
		moved := tc.startAt(addrOf(12), c)
		tc.net.Cut(addrOf(2), addrOf(12))
		publishParts(t, moved, "moved")
		rest := nodes[:2]
		took := tc.eventually(2*time.Second, "taken over", func() bool {
			return !slices.ContainsFunc(rest, func(n *node) bool {
				m := n.member(idOf(2))
				return m.Address != addrOf(12) || m.State != cluster.MemberAlive || !slices.Equal(partStrings(m), []string{"moved"})
			})
		})
		t.Logf("the new address was accepted after %v", took)
		for range 600 {
			for _, n := range rest {
				if m := n.member(idOf(2)); m.State != cluster.MemberAlive || m.Address != addrOf(12) {
					t.Fatalf("member is %v at %v, want it alive at its new address", m.State, m.Address)
				}
			}
			tc.advance(100 * time.Millisecond)
		}
		if all := nodes[0].Conflicts(); len(all) > 0 {
			t.Errorf("conflicts: %q, want none", all)
		}
	})
}

func TestDuplicateIDIsReported(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(3)
		c := tc.config(2)
		c.Hint = "clone:4647"
		clone := tc.startAt(addrOf(12), c)
		publishParts(t, clone, "I am 2 as well")
		tc.advance(time.Minute)
		for _, n := range nodes {
			if all := n.Conflicts(); len(all) == 0 || n.Stats().Conflicts == 0 {
				t.Errorf("node %s reports no conflict", n.id)
			}
		}
		if all := nodes[2].DuplicateHints(); !slices.Equal(all, []string{c.Hint}) {
			t.Errorf("duplicates seen by the first node = %q, want %q", all, c.Hint)
		}
		if all := nodes[0].DuplicateHints(); len(all) > 0 {
			t.Errorf("duplicates of a unique node = %q, want none", all)
		}
		clone.stop(tc)
		tc.eventually(20*time.Second, "the duplicate ID is gone", func() bool { return len(nodes[2].DuplicateHints()) == 0 })
		t.Logf("%q", nodes[0].Conflicts())
	})
}

func TestKeyRotationLosesNoMember(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(5)
		for _, keys := range [][][]byte{{key(1), key(2)}, {key(2), key(1)}, {key(2)}, {key(2), key(3)}, {key(3), key(2)}, {key(3)}} {
			for _, n := range nodes {
				if err := n.Rekey(keys); err != nil {
					t.Fatal(err)
				}
				tc.advance(300 * time.Millisecond)
			}
			for range 50 {
				for _, n := range nodes {
					for i := range nodes {
						if n.member(idOf(i)).State != cluster.MemberAlive {
							t.Fatalf("node %d is not alive with the keys %x", i, keys)
						}
					}
				}
				tc.advance(100 * time.Millisecond)
			}
		}
		tc.keys = [][]byte{key(3)}
		late := tc.start(5)
		publishParts(t, late, "new")
		tc.eventually(10*time.Second, "a node with only the new key joins", func() bool { return allSeeState(nodes, idOf(5), cluster.MemberAlive) })
	})
}

func TestClustersNeverMerge(t *testing.T) {
	for _, c := range []struct {
		name, label string
		key         []byte
	}{
		{"other label", "another cluster", key(1)},
		{"other key", "2f4bb2f0-6a2f-4d26-a0c6-1d2b1c1f7a10", key(9)},
	} {
		t.Run(c.name, func(t *testing.T) {
			runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
				nodes := tc.startAll(3)
				var outsiders []*node
				for i := 10; i < 13; i++ {
					config := tc.config(i)
					config.Cluster, config.Keys = c.label, [][]byte{c.key}
					config.Peers = func() []string { return []string{addrOf(0).String(), addrOf(1).String(), addrOf(10).String()} }
					outsiders = append(outsiders, tc.startAt(addrOf(i), config))
					publishParts(t, outsiders[i-10], "stranger")
				}
				tc.eventually(30*time.Second, "the other cluster has formed", func() bool { return allSeeState(outsiders, idOf(12), cluster.MemberAlive) })
				// A node of the other cluster now reuses one of our addresses.
				nodes[2].stop(tc)
				config := tc.config(13)
				config.Cluster, config.Keys = c.label, [][]byte{c.key}
				config.Peers = func() []string { return []string{addrOf(10).String()} }
				tc.startAt(addrOf(2), config)
				tc.advance(time.Minute)
				if n := len(nodes[0].View().Members); n != 3 {
					t.Errorf("%d members, want 3", n)
				}
				if s := nodes[0].member(idOf(2)).State; s != cluster.MemberDead {
					t.Errorf("the node whose address another cluster reuses is %v, want dead", s)
				}
				if n := len(outsiders[0].View().Members); n != 4 {
					t.Errorf("the other cluster has %d members, want 4", n)
				}
			})
		})
	}
}

func TestLeaveIsPermanent(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(4)
		tc.net.Isolate(addrOf(3)) // this node misses the leave
		tc.advance(10 * time.Second)
		if err := nodes[2].Leave(context.Background()); err != nil {
			t.Fatal(err)
		}
		tc.eventually(time.Second, "left", func() bool { return allSeeState(nodes[:2], idOf(2), cluster.MemberLeft) })
		if err := nodes[2].Publish(nil); err == nil {
			t.Error("Publish succeeded after leaving, want an error")
		}
		nodes[2].stop(tc)
		if got := partStrings(nodes[0].member(idOf(2))); got != nil {
			t.Errorf("record of the node that left = %q, want none", got)
		}
		tc.net.Heal()
		tc.eventually(30*time.Second, "the node that missed the leave learns of it", func() bool { return allSeeState(nodes[3:], idOf(2), cluster.MemberLeft) })
		tc.advance(15 * time.Second) // a join attempt to the isolated node may still be finishing
		before := nodes[0].Stats().Unjoined
		tc.advance(3 * time.Minute)
		if after := nodes[0].Stats().Unjoined; after != before {
			t.Errorf("%d attempts to rejoin the node that left, want none", after-before)
		}
		if !allSeeState([]*node{nodes[0], nodes[1], nodes[3]}, idOf(2), cluster.MemberLeft) {
			t.Error("the member did not stay in the state left")
		}
		nodes[2] = tc.start(2)
		publishParts(t, nodes[2], "I am 2")
		tc.eventually(10*time.Second, "the node that left has rejoined", func() bool {
			return agree(nodes, func(i int) []string { return []string{fmt.Sprintf("I am %d", i)} })
		})
	})
}

func TestForgottenMemberIsNotRelearned(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(4)
		if nodes[0].Forget(idOf(3)) {
			t.Error("Forget removed a live member")
		}
		tc.net.Isolate(addrOf(3))
		tc.eventually(6*time.Second, "dead", func() bool { return allSeeState(nodes[:3], idOf(3), cluster.MemberDead) })
		tc.advance(2 * time.Minute)
		if s := nodes[0].member(idOf(3)).State; s != cluster.MemberDead {
			t.Errorf("a dead member is %v after two minutes, want dead", s)
		}
		nodes[0].Forget(idOf(3))
		tc.advance(2 * time.Minute) // the others still have the record
		if m := nodes[0].member(idOf(3)); !m.ID.IsZero() {
			t.Errorf("the forgotten member was learned again: %+v", m)
		}
		tc.net.Heal()
		tc.eventually(40*time.Second, "the forgotten member rejoins", func() bool {
			return agree(nodes, func(i int) []string { return []string{fmt.Sprintf("I am %d", i)} })
		})
	})
}

// The last publication has been sent when Flush returns, so the process can exit.
func TestFlushDeliversBeforeExit(t *testing.T) {
	for seed := range uint64(5) {
		runSimulated(t, seed, func(t *testing.T, tc *testCluster) {
			nodes := tc.startAll(4)
			publishParts(t, nodes[2], "I restart")
			start := time.Now()
			if err := nodes[2].Flush(context.Background()); err != nil {
				t.Fatal(err)
			}
			took := time.Since(start)
			nodes[2].stop(tc)
			tc.eventually(time.Second, "told", func() bool {
				return !slices.ContainsFunc(nodes[:2], func(n *node) bool { return !slices.Equal(partStrings(n.member(idOf(2))), []string{"I restart"}) })
			})
			if took > 3*time.Second {
				t.Errorf("flushed after %v, want at most 3s", took)
			}
		})
	}
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) { // a single node has no peers to wait for
		n := tc.start(0)
		publishParts(t, n, "alone")
		if err := n.Flush(context.Background()); err != nil {
			t.Error(err)
		}
		if err := n.Leave(context.Background()); err != nil {
			t.Error(err)
		}
	})
}

// A record that was published before any peer listened must be fetched, and only the hint says from
// where.
func TestHintArrivesBeforeRecord(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		first := tc.start(0)
		c := tc.config(1)
		c.Hint = "10.0.0.2:4647"
		second := tc.startAt(addrOf(1), c)
		tc.eventually(20*time.Second, "a hint", func() bool { return first.member(idOf(1)).Hint == c.Hint })
		publishParts(t, second, "hello")
		tc.eventually(5*time.Second, "a record", func() bool { return slices.Equal(partStrings(first.member(idOf(1))), []string{"hello"}) })
		if got := second.member(idOf(0)).Hint; got != "" {
			t.Errorf("a node without a hint has %q, want \"\"", got)
		}
	})
}

// Two pairs of nodes are partitioned. One node of each pair restarts and knows the other side only
// through its partner. After the partners stop, the two must find each other.
func TestIndirectlyKnownMembersAreRejoined(t *testing.T) {
	runSimulated(t, 12, func(t *testing.T, tc *testCluster) {
		nodes := make([]*node, 4)
		dirs := []string{t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()}
		start := func(i int, peers func() []string) {
			c := tc.config(i)
			c.Dir, c.Peers = dirs[i], peers
			nodes[i] = tc.startAt(addrOf(i), c)
			publishParts(t, nodes[i], fmt.Sprintf("I am %d", i))
		}
		for i := range nodes {
			start(i, tc.config(i).Peers)
		}
		tc.eventually(20*time.Second, "all nodes know each other", func() bool { return agree(nodes, func(i int) []string { return []string{fmt.Sprintf("I am %d", i)} }) })
		tc.advance(3 * time.Second) // let the addresses be saved
		tc.net.Split([]netip.AddrPort{addrOf(0), addrOf(2)}, []netip.AddrPort{addrOf(1), addrOf(3)})
		tc.eventually(20*time.Second, "the partition is detected", func() bool {
			return nodes[2].member(idOf(1)).State == cluster.MemberDead && nodes[3].member(idOf(0)).State == cluster.MemberDead
		})
		for i, beyond := range []cluster.ID{idOf(1), idOf(0)} {
			for range 2 { // the second restart uses state saved during the partition
				nodes[i].stop(tc)
				start(i, nil)
				tc.eventually(time.Minute, "a peer reports the member", func() bool { return nodes[i].member(beyond).Parts != nil })
				if at := nodes[i].member(beyond).Address; at.IsValid() {
					t.Fatalf("the indirectly known member has the address %s, want none", at)
				}
				tc.advance(3 * time.Second)
			}
		}
		nodes[2].stop(tc)
		nodes[3].stop(tc)
		tc.net.Heal()
		tc.eventually(time.Minute, "the nodes rejoin", func() bool {
			return nodes[0].member(idOf(1)).State == cluster.MemberAlive && nodes[1].member(idOf(0)).State == cluster.MemberAlive
		})
	})
}

func TestUpdatesSpreadWithUDPBlocked(t *testing.T) {
	for _, size := range []int{2, 5} {
		runSimulated(t, 21, func(t *testing.T, tc *testCluster) {
			nodes := tc.startAll(size)
			tc.advance(30 * time.Second)
			blocked := nodes[1]
			tc.net.BlockUDP(blocked.at)
			tc.advance(time.Minute)
			for i, n := range nodes {
				if got, want := n.UDPBlocked(), n == blocked || size == 2; got != want {
					t.Errorf("%d nodes: node %d: UDPBlocked = %t, want %t", size, i, got, want)
				}
			}
			for i := range 8 { // push/pull alone, every 30 s, would miss most of these deadlines
				text := fmt.Sprint("news ", i)
				publishParts(t, nodes[0], text)
				publishParts(t, blocked, text)
				tc.eventually(5*time.Second, "all nodes have the update", func() bool {
					return agree(nodes, func(i int) []string {
						if i <= 1 {
							return []string{text}
						}
						return []string{fmt.Sprintf("I am %d", i)}
					})
				})
				tc.advance(7 * time.Second)
			}
			tc.net.Heal()
			tc.advance(5 * time.Second)
			for i, n := range nodes {
				if n.UDPBlocked() {
					t.Errorf("%d nodes: node %d still reports blocked UDP", size, i)
				}
			}
		})
	}
}

func TestNodeThatIsAloneRunsNoProbes(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		n := tc.startAll(1)[0]
		tc.advance(time.Minute)
		start := time.Now()
		if err := n.Leave(t.Context()); err != nil {
			t.Error(err)
		}
		if n.stop(tc); time.Since(start) > 0 {
			t.Errorf("it waited %v for memberlist to stop", time.Since(start))
		}
	})
}
