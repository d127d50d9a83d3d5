package gossip_test

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/cluster"
)

// A holder of the gossip key can publish, but cannot impersonate another node.
func TestForgedPartsAreRejected(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(3)

		unsigned := tc.config(7)
		unsigned.Sign = func([]byte) ([]byte, error) { return make([]byte, 64), nil }
		forger := tc.startAt(addrOf(7), unsigned)
		publishParts(t, forger, "nobody signed this")

		// Node 8's key signs for node 1 with a newer registration, once with node 8's certificate
		// and once with node 1's.
		for i, certificate := range [][]byte{issueCert(idOf(8), privateKey(8)), issueCert(idOf(1), privateKey(1))} {
			other := tc.config(1)
			other.Registration = 5
			other.Sign = func(digest []byte) ([]byte, error) { return ed25519.Sign(privateKey(8), digest), nil }
			other.Certificate = func() []byte { return certificate }
			publishParts(t, tc.startAt(addrOf(8+i), other), "in the name of 1")
		}
		tc.mu.Lock()
		tc.nodes[idOf(1)] = nodes[1]
		tc.mu.Unlock()

		tc.advance(2 * time.Minute)
		for _, n := range nodes {
			if m := n.member(idOf(1)); !slices.Equal(partStrings(m), []string{"I am 1"}) || m.Registration != 1 {
				t.Errorf("record of node 1 = %q (registration %d), want the original", partStrings(m), m.Registration)
			}
			if m := n.member(idOf(7)); m.Parts != nil {
				t.Errorf("the forged record %q was accepted", partStrings(m))
			}
			if s := n.Stats(); s.Refused == 0 {
				t.Errorf("stats = %+v, want refusals", s)
			}
		}
	})
}

func TestLargeRecordsAreFetched(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(4)
		var text []string
		for i := range 1100 {
			text = append(text, fmt.Sprintf("%d %s", i, strings.Repeat("x", 300)))
		}
		text = append(text, strings.Repeat("large", 10000))
		packets, before := tc.net.Sent()
		publishParts(t, nodes[1], text...)
		everywhere := func(nodes []*node) func() bool {
			return func() bool {
				return !slices.ContainsFunc(nodes, func(n *node) bool { return !slices.Equal(partStrings(n.member(idOf(1))), text) })
			}
		}
		took := tc.eventually(10*time.Second, "1100 parts", everywhere(nodes))
		after, bytes := tc.net.Sent()
		t.Logf("1100 parts reached all nodes after %v, in %d packets and %d bytes", took, after-packets, bytes-before)

		text[1034] = "changed"
		publishParts(t, nodes[1], text...)
		took = tc.eventually(2*time.Second, "one part has changed", everywhere(nodes))
		t.Logf("a change of one part reached all nodes after %v", took)

		text = text[:10]
		publishParts(t, nodes[1], text...)
		tc.eventually(2*time.Second, "most parts are removed", everywhere(nodes))

		late := tc.start(9)
		tc.eventually(10*time.Second, "a new node has all parts", everywhere([]*node{late}))
		if err := nodes[1].Publish([][]byte{make([]byte, 1<<17)}); err == nil {
			t.Error("a part of 128 KiB was published")
		}
	})
}

// Parts that are published together become visible together, despite loss and reordering.
func TestPublicationsAreAtomic(t *testing.T) {
	runSimulated(t, 3, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(5)
		tc.net.SetLoss(0.2)
		tc.net.Delay(time.Millisecond, 300*time.Millisecond)
		seen := make([]map[string]bool, len(nodes))
		for i := range 100 {
			text := make([]string, 2+i%7)
			for j := range text {
				text[j] = fmt.Sprintf("edition %d", i)
			}
			publishParts(t, nodes[0], append(text, "constant")...)
			for range 10 {
				for j, n := range nodes {
					got := partStrings(n.member(idOf(0)))
					if seen[j] == nil {
						seen[j] = map[string]bool{}
					}
					seen[j][got[0]] = true
					if len(got) > 1 && slices.ContainsFunc(got[:len(got)-1], func(s string) bool { return s != got[0] }) {
						t.Fatalf("node %d sees parts of different publications: %q", j, got)
					}
				}
				tc.advance(20 * time.Millisecond)
			}
		}
		for j := range nodes {
			t.Logf("node %d saw %d of 100 publications", j, len(seen[j]))
			if len(seen[j]) < 20 {
				t.Errorf("node %d saw %d of 100 publications, want at least 20", j, len(seen[j]))
			}
		}
		tc.eventually(30*time.Second, "the last publication", func() bool {
			return !slices.ContainsFunc(nodes, func(n *node) bool { return partStrings(n.member(idOf(0)))[0] != "edition 99" })
		})
	})
}

// A node that was absent learns a dead node's record from the others.
func TestDeadMemberRecordIsReplicated(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(3)
		nodes[2].stop(tc)
		tc.eventually(6*time.Second, "dead", func() bool { return allSeeState(nodes[:2], idOf(2), cluster.MemberDead) })
		tc.advance(2 * time.Minute)
		nodes[1].stop(tc)
		nodes[1] = tc.start(1)
		tc.eventually(5*time.Second, "learned", func() bool {
			m := nodes[1].member(idOf(2))
			return m.State == cluster.MemberDead && slices.Equal(partStrings(m), []string{"I am 2"})
		})
	})
}

func TestRenewedCertificateIsPublished(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		c := tc.config(0)
		signer := 0 // index of the signing key, which a renewal can change
		c.Certificate = func() []byte { return issueCert(idOf(0), privateKey(signer)) }
		c.Sign = func(digest []byte) ([]byte, error) { return ed25519.Sign(privateKey(signer), digest), nil }
		first := tc.startAt(addrOf(0), c)
		publishParts(t, first, "said before")
		second := tc.start(1)
		tc.eventually(10*time.Second, "known", func() bool { return partStrings(second.member(idOf(0))) != nil })
		before := second.member(idOf(0)).Edition
		signer = 77
		tc.eventually(15*time.Second, "renewed", func() bool { return second.member(idOf(0)).Edition > before })
		publishParts(t, first, "said after")
		tc.eventually(5*time.Second, "a record signed with the new key", func() bool { return slices.Equal(partStrings(second.member(idOf(0))), []string{"said after"}) })
	})
}

func TestAddressesArePersistedOnlyOnChange(t *testing.T) {
	dir := t.TempDir()
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(3)
		c := tc.config(3)
		c.Dir = dir
		n := tc.startAt(addrOf(3), c)
		publishParts(t, n, "I remember")
		tc.eventually(5*time.Second, "joined", func() bool { return allSeeState(nodes, idOf(3), cluster.MemberAlive) })
		tc.advance(5 * time.Second)
		path := filepath.Join(dir, "gossip.json")
		if text, err := os.ReadFile(path); err != nil || !strings.Contains(string(text), addrOf(2).String()) {
			t.Errorf("%v: %s, want the peer's address in the file", err, text)
		}
		if err := os.Rename(path, path+".kept"); err != nil {
			t.Fatal(err)
		}
		tc.advance(3 * time.Minute)
		if _, err := os.Stat(path); err == nil {
			t.Error("the file was written while the cluster was idle")
		}
		if err := os.Rename(path+".kept", path); err != nil {
			t.Fatal(err)
		}
		n.stop(tc)

		c.Peers = nil
		n = tc.startAt(addrOf(3), c)
		publishParts(t, n, "from disk alone")
		took := tc.eventually(5*time.Second, "the node rejoins from its saved addresses", func() bool {
			return slices.Equal(partStrings(nodes[2].member(idOf(3))), []string{"from disk alone"})
		})
		t.Logf("joined after %v", took)
		if m := nodes[2].member(idOf(3)); m.Edition>>32 != 1 {
			t.Errorf("edition = %x, want a start count of 1", m.Edition)
		}
		n.stop(tc)
		if err := os.WriteFile(path, []byte("not this"), 0o600); err != nil {
			t.Fatal(err)
		}
		n = tc.startAt(addrOf(3), c) // a corrupt file must not prevent startup
		n.stop(tc)
	})
}

func TestIdleTraffic(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := tc.startAll(10)
		tc.advance(time.Minute)
		packets, bytes := tc.net.Sent()
		version := nodes[0].View().Version
		tc.advance(2 * time.Minute)
		packets2, bytes2 := tc.net.Sent()
		t.Logf("10 idle nodes: %.1f packets and %.0f bytes a second each", float64(packets2-packets)/1200, float64(bytes2-bytes)/1200)
		if v := nodes[0].View().Version; v != version {
			t.Errorf("the view changed from %d to %d without a cause", version, v)
		}
		if s := nodes[0].Stats(); s.Queued != 0 || s.Needed != 0 || s.Refused+s.Malformed+s.Dropped+s.Conflicts != 0 {
			t.Errorf("stats = %+v, want nothing queued and no errors", s)
		}
	})
}

func TestInvalidConfigIsRejected(t *testing.T) {
	tc := newTestCluster(t, 1)
	for what, change := range map[string]func(*gossip.Config){
		"no ID":         func(c *gossip.Config) { c.ID = cluster.ID{} },
		"no label":      func(c *gossip.Config) { c.Cluster = "" },
		"no key":        func(c *gossip.Config) { c.Keys = nil },
		"a short key":   func(c *gossip.Config) { c.Keys = [][]byte{make([]byte, 16)} },
		"no Verify":     func(c *gossip.Config) { c.Verify = nil },
		"a name":        func(c *gossip.Config) { c.Bind, c.Advertise = "127.0.0.1:0", "example:4648" },
		"all addresses": func(c *gossip.Config) { c.Bind = "0.0.0.0:0" },
	} {
		c := tc.config(1)
		change(&c)
		if _, err := gossip.Open(c); err == nil {
			t.Errorf("%s: Open succeeded, want an error", what)
		} else {
			t.Log(err)
		}
	}
}

// A record is eventually fetched from any node that has it, even if the announcer and owner do not
// respond and most requests are lost.
func TestFetchRetriesUntilComplete(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		nodes := []*node{tc.start(0), tc.start(1), tc.start(2)}
		c := tc.config(3)
		tries, heard := 0, 0
		c.Fetch = func(ctx context.Context, from cluster.ID, request []byte) ([]byte, error) {
			if tries++; from != idOf(2) {
				return nil, errors.New("no answer")
			}
			if heard++; heard%3 != 0 { // a separate counter: with tries, the successful attempt could always go to another node
				return nil, errors.New("lost")
			}
			return tc.fetch(ctx, addrOf(3), from, request)
		}
		nodes = append(nodes, tc.startAt(addrOf(3), c))
		tc.eventually(20*time.Second, "all alive", func() bool {
			return allSeeState(nodes, idOf(1), cluster.MemberAlive) && allSeeState(nodes, idOf(3), cluster.MemberAlive) && allSeeState(nodes, idOf(2), cluster.MemberAlive)
		})
		large := strings.Repeat("large", 5000)
		publishParts(t, nodes[1], large)
		took := tc.eventually(15*time.Minute, "the part that only one peer serves", func() bool { return slices.Equal(partStrings(nodes[3].member(idOf(1))), []string{large}) })
		t.Logf("after %v and %d requests", took, tries)
		if s := nodes[3].Stats(); s.Needed != 0 || s.Unfetched == 0 {
			t.Errorf("stats = %+v, want failed fetches and nothing needed", s)
		}
	})
}
