// This file relays heartbeats to the leader for nodes that cannot reach it.

package server

import (
	"context"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

// A node whose last heartbeat got no response from the leader asks all servers to relay the next
// one. Its lease is valid only once the leader has renewed it. Its fencing can therefore rely on a
// relayed response as on a direct one, counting from the time of sending.
//
// Heartbeats are relayed only on request, so a healthy network pays nothing. If servers always
// reported the nodes that they hear, that would cause constant traffic, and a node would not know
// whether its lease is valid.

// relayTimeout limits the round trip from this server to the leader. It is shorter than the node's
// own timeout.
const relayTimeout = 700 * time.Millisecond

// relayedHeartbeat is a heartbeat that waits to be relayed to the leader.
type relayedHeartbeat struct {
	node  cluster.ID
	reply chan<- link.HeartbeatReply // has capacity 1; receives the leader's reply, or the zero value on failure
}

// handleHeartbeat renews a node's lease with this server. If relay is set and another server is the
// leader, it also renews the lease there and returns the leader's own reply, which the node can
// rely on as if it had reached the leader.
func (lt *livenessTracker) handleHeartbeat(ctx context.Context, id cluster.ID, relay bool) (link.HeartbeatReply, error) {
	local, err := lt.heartbeat(ctx, id)
	if err != nil || local.Leader || !relay || lt.remoteLeader().IsZero() {
		return local, err
	}
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	reply := make(chan link.HeartbeatReply, 1)
	select {
	case lt.relayQueue <- relayedHeartbeat{id, reply}:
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

// remoteLeader returns the leader if it is another server, and zero otherwise.
func (lt *livenessTracker) remoteLeader() cluster.ID {
	id := lt.raftNode.leader()
	if id == lt.nodes.self {
		return cluster.ID{}
	}
	return id
}

// runRelay relays heartbeats to the leader until ctx is done. Heartbeats that arrive during a
// request are batched into the next one.
func (lt *livenessTracker) runRelay(ctx context.Context) error {
	for {
		select {
		case first := <-lt.relayQueue:
			lt.relayBatch(ctx, lt.collectRelayBatch(first))
		case <-ctx.Done():
			return nil
		}
	}
}

// collectRelayBatch returns first and the heartbeats that are waiting.
func (lt *livenessTracker) collectRelayBatch(first relayedHeartbeat) []relayedHeartbeat {
	batch := []relayedHeartbeat{first}
	for len(batch) < link.MaxRelayBatch {
		select {
		case next := <-lt.relayQueue:
			batch = append(batch, next)
		default:
			return batch
		}
	}
	return batch
}

func (lt *livenessTracker) relayBatch(ctx context.Context, batch []relayedHeartbeat) {
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	nodes := make([]cluster.ID, len(batch))
	for i, p := range batch {
		nodes[i] = p.node
	}
	replies := make([]link.HeartbeatReply, len(batch))
	if leader := lt.remoteLeader(); !leader.IsZero() {
		answered, err := lt.nodes.dialer.RelayHeartbeats(ctx, leader, nodes)
		if err == nil {
			replies = answered
		} else {
			lt.logger.Debug("cannot relay node heartbeats to the leader", "err", err)
		}
	}
	for i, p := range batch {
		p.reply <- replies[i]
	}
}

// RelayHandler returns the handler with which the leader receives relayed heartbeats. It must be
// served only to cluster members.
func (s *Server) RelayHandler() (path string, handler http.Handler) {
	return link.RelayHandler(s.liveness.handleRelayedHeartbeat)
}

// handleRelayedHeartbeat renews the lease of a node that another server has heard from, if this
// server is the leader.
func (lt *livenessTracker) handleRelayedHeartbeat(ctx context.Context, id cluster.ID) (link.HeartbeatReply, error) {
	if !lt.isLeader() {
		return link.HeartbeatReply{}, nil
	}
	if err := CheckTrusted(lt.state.snapshot(), id); err != nil {
		return link.HeartbeatReply{}, err
	}
	lt.leases.renewRelayed(id, time.Now())
	return lt.heartbeatReply(ctx, id)
}
