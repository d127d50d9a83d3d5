package server

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// Servers of an older release get no command that would make them halt.
func TestNewCommandsRejectedWithOlderServers(t *testing.T) {
	for _, c := range []struct {
		server raftPeer
		member cluster.Record
		want   string
	}{
		{raftPeer{voter: true}, cluster.Record{Name: "b", Version: "0.2.0", Commands: int(state.KindLaunchJob)}, ""},
		{raftPeer{voter: true}, cluster.Record{Name: "b", Version: "0.2.0", Commands: state.NewestKind + 5}, ""},
		{raftPeer{voter: true}, cluster.Record{Name: "b", Version: "0.1.0", Commands: int(state.KindLaunchJob) - 1},
			"server b runs version 0.1.0, which does not support this feature: upgrade it first"},
		{raftPeer{alive: true}, cluster.Record{Name: "b", Version: "0.1.0", Commands: int(state.KindLaunchJob) - 1},
			"server b runs version 0.1.0, which does not support this feature: upgrade it first"},
		{raftPeer{}, cluster.Record{Name: "b", Version: "0.1.0", Commands: int(state.KindLaunchJob) - 1}, ""},
		{raftPeer{voter: true}, cluster.Record{}, "server " + otherID.String() + ` has not yet reported whether it supports this feature: start it, or remove it with "operator raft remove-peer"`},
	} {
		got := ""
		c.server.id = otherID
		if err := checkPeerSupports(c.server, cluster.Member{Record: c.member}, state.KindLaunchJob); err != nil {
			got = err.Error()
			if status := cluster.StatusOf(err); cluster.CodeOf(err) != cluster.CodeUnavailable || (status == 501) != (c.member.Version != "") {
				t.Errorf("%v: code %q, status %d; want CodeUnavailable, with 501 only for a known version", err, cluster.CodeOf(err), status)
			}
		}
		if got != c.want {
			t.Errorf("%+v, %+v: %q, want %q", c.server, c.member, got, c.want)
		}
	}
}

// A namespace with rules, and commands subject to them, need servers that support rules. Other
// commands keep their old kinds.
func TestAdmissionRulesRequireServerSupport(t *testing.T) {
	job, plain, held := newJob("web", 1, 100), &cluster.Namespace{Name: "a"}, &cluster.Namespace{Name: "a", Quota: "q"}
	for needs, commands := range map[state.Kind][]state.Command{
		state.KindUpsertNamespace:   {&state.UpsertNamespace{Namespace: plain}},
		state.KindRegisterJob:       {&state.RegisterJob{Job: job}},
		state.KindSkipShutdownDelay: {&state.SkipShutdownDelay{Stop: &state.StopAllocs{}}},
		state.KindDeleteEvals:       {&state.DeleteEvals{}},
		state.KindWithAdmission:     {&state.UpsertNamespace{Namespace: held}, &state.WithAdmission{Change: &state.RegisterJob{Job: job}}},
	} {
		for _, c := range commands {
			if got := state.Needs(c); got != needs {
				t.Errorf("%+v needs %s, want %s", c, got, needs)
			}
		}
	}
}

// After a power failure two of three servers return, and gossip has not seen the third.
func TestPeerVersionsSurviveFullRestart(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	r.commands = map[byte]int{1: state.NewestKind, 2: state.NewestKind, 3: state.NewestKind}
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	b, c := r.start(2), r.start(3)
	r.waitForVoters(3, a, b, c)
	for _, s := range []*clusterServer{a, b, c} {
		s.stop()
	}
	r.updateGossip(func() { clear(r.members) })
	r.remembered = cluster.Record{Commands: state.NewestKind, Version: "1.2.3"}
	a, b = r.start(1, 2, 3), r.start(2, 1, 3)
	r.eventually("a leader", func() bool { return a.Leadership().Self || b.Leadership().Self })
	for _, s := range []*clusterServer{a, b} {
		if err := s.CheckSupported(state.KindLaunchJob); err != nil {
			t.Errorf("with an up-to-date peer: %v", err)
		}
	}
	a.stop()
	b.stop()
	r.updateGossip(func() { clear(r.members) })
	r.remembered.Commands = int(state.KindLaunchJob) - 1
	a = r.start(1, 2, 3)
	if err := a.CheckSupported(state.KindLaunchJob); err == nil || !strings.Contains(err.Error(), "runs version 1.2.3") {
		t.Errorf("with an old peer: %v, want \"runs version 1.2.3\"", err)
	}
}
