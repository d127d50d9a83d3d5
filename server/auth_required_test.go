package server

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/state"
)

// firstReleaseNewestKind is the newest command kind that the first release supports.
const firstReleaseNewestKind = int(state.KindMarkVersion)

// setVersion sets the version and the newest command kind that a server announces.
func (c *testCluster) setVersion(n byte, version string, commands int) {
	c.updateGossip(func() {
		m := c.members[serverID(n)]
		m.Version, m.Commands = version, commands
		c.members[serverID(n)] = m
	})
}

// hasPeer reports whether other is in the Raft configuration of s.
func (s *clusterServer) hasPeer(other *clusterServer) bool {
	return slices.Contains(s.Progress().Seats, other.id)
}

// In a cluster that requires authentication, a server of the first release is neither added to Raft
// nor kept as a non-voter, until it is upgraded or the requirement is lifted. While such a server
// exists, authentication cannot be required.
func TestAuthRequiredRejectsServersWithoutAuth(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	r.setVersion(1, "2.0.0", state.NewestKind)
	r.version, r.commands = map[byte]string{2: "0.0.1"}, map[byte]int{2: firstReleaseNewestKind}
	b := r.start(2)
	r.eventually("Raft membership without required authentication", func() bool { return a.hasPeer(b) })
	if err := a.CheckAuthSupported(); err == nil || !strings.Contains(err.Error(), "server b runs version 0.0.1") {
		t.Errorf("CheckAuthSupported = %v, want an error about server b's version", err)
	}
	b.stop()
	r.eventually("its removal from Raft", func() bool { return a.RemovePeer(context.Background(), b.id) == nil || !a.hasPeer(b) })

	set := func(closed bool) {
		swap, err := acl.SetEnforced(a.Snapshot(), closed, 1)
		r.must(err)
		_, err = a.Apply(context.Background(), &state.SwapMeta{Swaps: []state.MetaSwap{swap}})
		r.must(err)
	}
	set(true)
	b = r.start(2)
	c := r.start(3)
	r.setVersion(3, "2.0.0", state.NewestKind)
	r.eventually("Raft membership of the new server", func() bool { return a.hasPeer(c) })
	r.eventually("removal of the old server from Raft", func() bool {
		return !a.hasPeer(b) && strings.Contains(a.log.String(), "not admitted: it runs version 0.0.1")
	})
	r.setVersion(2, "2.0.0", state.NewestKind)
	r.waitForVoters(3, a, b, c)
	if err := a.CheckAuthSupported(); err != nil {
		t.Error(err)
	}
}

func TestUnfitDetectsServersWithoutAuth(t *testing.T) {
	for _, c := range []struct {
		record   cluster.Record
		rejected bool
	}{
		{cluster.Record{Server: true, Version: "0.0.1", Commands: firstReleaseNewestKind}, true},
		{cluster.Record{Server: true, Version: "2.0.0", Commands: state.NewestKind}, false},
		{cluster.Record{Version: "0.0.1"}, false}, // not a server
		{cluster.Record{Server: true}, false},     // has announced nothing yet
	} {
		if why := AuthUnsupportedReason(cluster.Member{Record: c.record}); (why != "") != c.rejected {
			t.Errorf("%+v: %q, want rejected = %v", c.record, why, c.rejected)
		}
	}
}
