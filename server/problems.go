// This file connects the problem list, incidents and notifications to the server.

package server

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/incidents"
	"github.com/cluster/cluster/server/internal/notify"
	"github.com/cluster/cluster/server/internal/problems"
	"github.com/cluster/cluster/server/internal/routes"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// problemsTTL is how long the list is reused while the state is unchanged. Gossip and the time affect
// it too.
const problemsTTL = time.Second

// problemCache holds the latest list, because all open UI pages request it at once after a change.
type problemCache struct {
	routes routes.Reader

	mu    sync.Mutex // guards what follows, and is held while the list is computed
	index uint64
	at    time.Time
	list  []api.Problem
}

// Problems returns the cluster's problems as this server sees them, in the order of api.ProblemList.
func (s *Server) Problems() []api.Problem {
	c := &s.problems
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.index != s.Snapshot().Index() || time.Since(c.at) >= problemsTTL {
		in := s.problemInput()
		c.index, c.at, c.list = in.Snapshot.Index(), in.Now, problems.Find(in)
	}
	return slices.Clone(c.list)
}

// RefusedRoutes returns those of Problems that have the code route-refused, without computing the others.
func (s *Server) RefusedRoutes() []api.Problem {
	return problems.RefusedRoutes(s.Snapshot(), s.nodes.membersByID())
}

func (s *Server) problemInput() problems.Input {
	in := problems.Input{Now: time.Now(), ClusterTime: s.Time(), Snapshot: s.Snapshot(), Leaderless: s.Leadership().ID.IsZero(), Members: s.nodes.membersByID()}
	if err := s.RejoinError(); err != nil { // its own Raft instance hears from no leader
		in.Leaderless = errors.Is(err, errNoLeader)
	}
	in.Routes, in.RoutesError = s.problems.routes.Read(in.Snapshot, (&vars.Keys{Safe: s}).Open)
	in.Channels = notify.Channels(in.Snapshot)
	if peers, err := s.RaftServers(); err == nil { // fails only at shutdown
		in.Peers = slices.DeleteFunc(peers.Servers, func(p api.RaftServer) bool { return s.Removed(p.ID) })
	}
	if members, err := ListTrusted(in.Snapshot); err == nil { // the server wrote the records itself
		in.Servers = slices.DeleteFunc(members, func(m api.Trusted) bool { return m.Role != string(pki.RoleServer) })
	}
	return in
}

// runNotifications is the leader's task that sends notifications.
func (s *Server) runNotifications(ctx context.Context) error {
	return notify.Run(ctx, notify.Config{
		Store: s.store, Barrier: s.Barrier, Sealer: s, Problems: s.Problems, Logger: s.logger,
		Apply: func(ctx context.Context, command state.Command) (state.Result, error) {
			ctx, _ = WithCommitFlag(ctx) // do not wait for a broken disk
			return s.Apply(ctx, command)
		},
		ReadOnly: func() bool { return s.raftNode.logs.blockedError() != nil },
		Removal: func(p api.Problem) string {
			sn := s.Snapshot()
			return problems.Removal(problems.Input{Snapshot: sn, Members: s.nodes.membersByID(), Channels: notify.Channels(sn)}, p)
		},
	})
}

// incidentRecorder returns the leader's task that keeps the incident history. The term must have just begun.
func (s *Server) incidentRecorder(term uint64) func(context.Context) error {
	leader := incidents.Leadership{ID: s.nodes.self, Term: term, Since: time.Now(), LastContact: s.raftNode.raft.LastContact()}
	config := incidents.Config{
		Store: s.store, Apply: s.Apply,
		Supported: func() bool { return s.CheckSupported(state.KindFields05) == nil },
		Input: func() (incidents.Input, bool) {
			in := incidents.Input{Problems: s.Problems(), Now: time.Now(), ClusterTime: s.Time(), Snapshot: s.Snapshot(), Members: s.nodes.membersByID(), Leader: leader}
			return in, !s.config.Clock.IsBehind() && s.raftNode.logs.blockedError() == nil
		},
	}
	return func(ctx context.Context) error { return incidents.Run(ctx, config) }
}
