package server

import (
	"context"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

// A node whose last heartbeat the leader left unanswered asks all servers to pass the next one on. It has its lease
// when the leader has renewed it, not before: so its fence may count on that as on a direct answer, from the time of
// sending.
//
// Nothing is passed on that nobody asked for, so a whole network pays nothing. If servers reported unasked whom they
// hear, that would cost traffic all the time, and the node would not know whether its lease holds.

// relayTimeout is how long a heartbeat may take from this server to the leader and back: less than the node waits for it.
const relayTimeout = 700 * time.Millisecond

// relayedHeartbeat is a heartbeat of a node that does not reach the leader, on its way there through this server.
type relayedHeartbeat struct {
	node  cluster.ID
	reply chan<- link.Standing // has room for one; gets what the leader said, Standing{} if nothing
}

// handleHeartbeat renews a node's lease with this server, and with pass, if another leads, with that one: what the node gets then is the
// leader's own word, so that it may rely on it as if it had been there.
func (s *Server) handleHeartbeat(ctx context.Context, id cluster.ID, relay bool) (link.Standing, error) {
	local, err := s.Heartbeat(ctx, id)
	if err != nil || local.Leader || !relay || s.remoteLeader().IsZero() {
		return local, err
	}
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	reply := make(chan link.Standing, 1)
	select {
	case s.relayQueue <- relayedHeartbeat{id, reply}:
	case <-ctx.Done():
		return local, nil
	}
	select {
	case leaderReply := <-reply:
		if leaderReply.Leader {
			leaderReply.Passed = true
			return leaderReply, nil
		}
	case <-ctx.Done():
	}
	return local, nil
}

// remoteLeader is the other server that leads; zero if none is known.
func (s *Server) remoteLeader() cluster.ID {
	id := s.raftNode.leader()
	if id == s.config.Identity.ID() {
		return cluster.ID{}
	}
	return id
}

// runRelay passes heartbeats on to the leader until ctx ends: those that come while others are on their way go together.
func (s *Server) runRelay(ctx context.Context) error {
	for {
		select {
		case first := <-s.relayQueue:
			s.relayBatch(ctx, s.collectRelayBatch(first))
		case <-ctx.Done():
			return nil
		}
	}
}

// collectRelayBatch is the heartbeat and those that wait now.
func (s *Server) collectRelayBatch(first relayedHeartbeat) []relayedHeartbeat {
	batch := []relayedHeartbeat{first}
	for len(batch) < link.MostPassed {
		select {
		case next := <-s.relayQueue:
			batch = append(batch, next)
		default:
			return batch
		}
	}
	return batch
}

func (s *Server) relayBatch(ctx context.Context, batch []relayedHeartbeat) {
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	nodes := make([]cluster.ID, len(batch))
	for i, p := range batch {
		nodes[i] = p.node
	}
	replies := make([]link.Standing, len(batch))
	if leader := s.remoteLeader(); !leader.IsZero() {
		answered, err := s.config.Dialer.Pass(ctx, leader, nodes)
		if err == nil {
			replies = answered
		} else {
			s.logger.Debug("cannot relay node heartbeats to the leader", "err", err)
		}
	}
	for i, p := range batch {
		p.reply <- replies[i]
	}
}

// PassHandler takes in, as the leader, which nodes other servers have heard. It is for nodes of the cluster alone.
func (s *Server) PassHandler() (path string, handler http.Handler) {
	return link.PassHandler(s.handleRelayedHeartbeat)
}

// handleRelayedHeartbeat renews the lease of a node that another server has heard, if this one leads.
func (s *Server) handleRelayedHeartbeat(ctx context.Context, id cluster.ID) (link.Standing, error) {
	if s.leaderContext() == nil {
		return link.Standing{}, nil
	}
	if err := CheckTrusted(s.Snapshot(), id); err != nil {
		return link.Standing{}, err
	}
	s.leases.renewRelayed(id, time.Now())
	return s.heartbeatReply(ctx, id)
}
