package gossip

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func testAddr(at string, run uint64, alive bool, since int) memberAddr {
	return memberAddr{netip.MustParseAddrPort(at), version{1, run}, "", alive, time.Unix(int64(since), 0)}
}

// Addresses are ordered by liveness, then newest run, then latest arrival. One dead address is
// kept.
func TestMemberAddrOrder(t *testing.T) {
	const a, b, c = "10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"
	for _, test := range []struct {
		what  string
		moves []memberAddr
		want  []string
	}{
		{"a dead address is kept", []memberAddr{testAddr(a, 1, true, 0), testAddr(a, 1, false, 1)}, []string{a}},
		{"restart at another address with a newer incarnation", []memberAddr{testAddr(a, 2, true, 5), testAddr(b, 3, true, 1)}, []string{b, a}},
		{"restart at another address with a lost incarnation", []memberAddr{testAddr(a, 1, true, 0), testAddr(b, 1, true, 1)}, []string{b, a}},
		{"the old address fails", []memberAddr{testAddr(a, 1, true, 0), testAddr(b, 2, true, 1), testAddr(a, 1, false, 2)}, []string{b}},
		{"late update from the old address", []memberAddr{testAddr(b, 2, true, 1), testAddr(a, 1, true, 2)}, []string{b, a}},
		{"all dead: the newest run", []memberAddr{testAddr(a, 1, true, 0), testAddr(b, 2, true, 1), testAddr(b, 2, false, 2), testAddr(a, 1, false, 3)}, []string{a}},
		{"dead, then another address", []memberAddr{testAddr(a, 1, false, 0), testAddr(c, 2, true, 1)}, []string{c}},
	} {
		var e memberState
		for _, p := range test.moves {
			e.updateAddr(p)
		}
		var got []string
		for _, p := range e.addrs {
			got = append(got, p.at.String())
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: %v, want %v", test.what, got, test.want)
		}
	}
}

func newBareGossip() *Gossip {
	return &Gossip{
		config: Config{ID: cluster.ID{1}}, members: map[cluster.ID]*memberState{}, tombstones: map[cluster.ID]tombstone{}, pending: map[cluster.ID]*pendingFetch{},
		lastJoinAttempt: map[netip.AddrPort]time.Time{}, conflicts: map[string]bool{}, changed: make(chan struct{}), saveCh: make(chan struct{}, 1),
	}
}

func TestLeftMembersExpireAfterOneDay(t *testing.T) {
	g := newBareGossip()
	now := time.Now()
	leave := publication{certificate: []byte("c"), left: true}.nextParts(nil, recordPart{node: testNodeID, version: version{1, 1}})
	g.members[testNodeID] = &memberState{id: testNodeID, rec: nodeRecord{base: leave}}
	g.savedAddrs = map[cluster.ID]netip.AddrPort{testNodeID: netip.MustParseAddrPort("10.0.0.9:1")} // it was alive when this node started
	g.updateStateLocked(g.members[testNodeID])
	if s := g.members[testNodeID].state; s != cluster.MemberLeft {
		t.Fatalf("state = %v, want left", s)
	}
	g.reap(now.Add(23 * time.Hour))
	if len(g.members) != 1 {
		t.Error("the member expired too early")
	}
	g.reap(now.Add(25 * time.Hour))
	if len(g.members) != 0 || !g.isTombstonedLocked(testNodeID, version{1, 1}) || g.isTombstonedLocked(testNodeID, version{1, 2}) {
		t.Errorf("%d members, tombstones %v; want only a tombstone for the old version", len(g.members), g.tombstones)
	}
	if kept, missing := g.stateToSave().Members, g.rejoinCandidates(now); len(kept)+len(missing) != 0 {
		t.Errorf("saved members %v, rejoin candidates %v; want none", kept, missing)
	}
	g.reap(now.Add(72 * time.Hour))
	if len(g.tombstones) != 0 {
		t.Error("the tombstone did not expire")
	}
}

// A full table evicts the member that has been dead longest, and never a live one.
func TestMemberLimitEvictsDeadMembers(t *testing.T) {
	g := newBareGossip()
	id := func(i int) cluster.ID { return cluster.IDFrom([16]byte{2}, uint32(i)) }
	for i := range maxMembers {
		e := g.ensureMemberLocked(id(i))
		if i >= 2 {
			e.addrs = []memberAddr{testAddr("10.0.0.1:1", 1, true, 0)}
		}
		g.updateStateLocked(e)
		e.since = time.Unix(int64(1000-i%2), 0)
	}
	if g.ensureMemberLocked(id(maxMembers)) == nil || g.members[id(1)] != nil || g.members[id(0)] == nil {
		t.Error("the member that was dead the longest was not evicted")
	}
	g.updateStateLocked(g.members[id(maxMembers)])
	if g.ensureMemberLocked(id(maxMembers+1)) == nil || g.ensureMemberLocked(id(maxMembers+2)) == nil {
		t.Error("no dead member was evicted")
	}
	for i := range maxMembers + 3 {
		if e := g.members[id(i)]; e != nil && e.state != cluster.MemberAlive {
			e.addrs = []memberAddr{testAddr("10.0.0.1:1", 1, true, 0)}
			g.updateStateLocked(e)
		}
	}
	if g.ensureMemberLocked(id(maxMembers+9)) != nil || len(g.members) != maxMembers {
		t.Errorf("got %d members, want %d", len(g.members), maxMembers)
	}
}
