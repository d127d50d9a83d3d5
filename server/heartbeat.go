// This file handles node heartbeats, node registration and node status changes.

package server

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// Heartbeat renews a node's lease with this server, whether or not it is the leader. When the
// leader hears from a node that is down, the node becomes ready and the jobs that may fit on it are
// evaluated.
func (s *Server) Heartbeat(ctx context.Context, id cluster.ID) (link.HeartbeatReply, error) {
	return s.liveness.heartbeat(ctx, id)
}

// heartbeat implements [Server.Heartbeat].
func (lt *livenessTracker) heartbeat(ctx context.Context, id cluster.ID) (link.HeartbeatReply, error) {
	if err := CheckTrusted(lt.state.snapshot(), id); err != nil {
		return link.HeartbeatReply{}, err
	}
	lt.leases.renew(id, time.Now())
	return lt.heartbeatReply(ctx, id)
}

// heartbeatReply returns this server's view of a node whose lease was just renewed.
func (lt *livenessTracker) heartbeatReply(ctx context.Context, id cluster.ID) (link.HeartbeatReply, error) {
	lt.leases.awaitMarkDown(ctx, id)
	if ctx.Err() != nil { // the decision may still be pending
		return link.HeartbeatReply{}, context.Cause(ctx)
	}
	reply := link.HeartbeatReply{Leader: lt.isLeader() && lt.leaderCache.verify(ctx, lt.barrier)}
	node := lt.state.snapshot().Node(id)
	if node == nil {
		reply.Unknown = reply.Leader
		return reply, nil
	}
	reply.Status = node.Status
	if !reply.Leader || node.Status == cluster.NodeStatusReady {
		return reply, nil
	}
	if err := lt.markReady(ctx, id, "heartbeat resumed"); err != nil {
		return reply, err
	}
	reply.Status = cluster.NodeStatusReady
	return reply, nil
}

// maxMarkReadyAttempts limits the attempts to mark a node ready while it is modified concurrently.
const maxMarkReadyAttempts = 5

// markReady sets a node's status to ready, unless it already is. Heartbeats may arrive by several
// routes at once; the first one makes the change.
func (lt *livenessTracker) markReady(ctx context.Context, id cluster.ID, why string) (err error) {
	for range maxMarkReadyAttempts {
		node := lt.state.snapshot().Node(id)
		if node == nil || node.Status == cluster.NodeStatusReady {
			return nil
		}
		if err = lt.setNodeStatus(ctx, node, cluster.NodeStatusReady, why); cluster.CodeOf(err) != cluster.CodeConflict {
			return err
		}
	}
	return err
}

// Register stores a node's registration. It also counts as a heartbeat.
func (s *Server) Register(ctx context.Context, node *cluster.Node) error {
	return s.liveness.registerNode(ctx, node)
}

// registerNode implements [Server.Register].
func (lt *livenessTracker) registerNode(ctx context.Context, node *cluster.Node) error {
	now := time.Now()
	lt.leases.renew(node.ID, now) // another server may have forwarded the request; later heartbeats show that
	snapshot := lt.state.snapshot()
	known := snapshot.Node(node.ID)
	next := *node
	if known == nil {
		next.Status = cluster.NodeStatusReady
	}
	event := &cluster.NodeEvent{Message: registrationMessage(known, node), Subsystem: "Cluster", Timestamp: now.UTC().Format(time.RFC3339)}
	_, err := lt.state.apply(ctx, &state.RegisterNode{At: now.UnixNano(), Node: &next, Event: event,
		Evals: EvalsForNode(snapshot, node, now)})
	if err != nil {
		return err
	}
	return lt.markReady(ctx, node.ID, "")
}

// Renew purges a live node and immediately registers it as a new node. The node would register
// again by itself, but only after a second in which its allocations could be considered lost. The
// planner never sees the state without the node, which matters because blocked evaluations are
// retried as soon as a node is removed.
func (s *Server) Renew(ctx context.Context, purge *state.DeleteNode, node *cluster.Node) (state.Result, error) {
	return s.liveness.purgeAndReregister(ctx, purge, node)
}

// purgeAndReregister implements [Server.Renew].
func (lt *livenessTracker) purgeAndReregister(ctx context.Context, purge *state.DeleteNode, node *cluster.Node) (state.Result, error) {
	lt.renewMu.Lock()
	defer lt.renewMu.Unlock()
	result, err := lt.state.apply(ctx, purge)
	if err != nil {
		return result, err
	}
	if err := lt.registerNode(context.WithoutCancel(ctx), node); err != nil {
		lt.logger.Warn("cannot re-register a purged node that is still alive; waiting for it to register itself", "node", node.ID, "err", err)
	}
	return result, nil
}

// planningSnapshot returns the newest state, but never one from the middle of [Server.Renew].
func (lt *livenessTracker) planningSnapshot() *state.Snapshot {
	lt.renewMu.RLock()
	defer lt.renewMu.RUnlock()
	return lt.state.snapshot()
}

// registrationMessage returns the node event message for a registration. known is the stored node,
// or nil if the node is new.
func registrationMessage(known, node *cluster.Node) string {
	switch {
	case node.Impediment != "" && (known == nil || known.Impediment != node.Impediment):
		return "Node is not accepting new allocations: " + node.Impediment
	case known == nil:
		return "Node registered"
	case known.Impediment != node.Impediment:
		return "Node is accepting new allocations again"
	}
	return "Node re-registered"
}

// setNodeStatus sets a node's status and creates evaluations for the affected jobs. It fails with
// CodeConflict if the node has changed since the caller read it.
func (lt *livenessTracker) setNodeStatus(ctx context.Context, node *cluster.Node, status, why string) error {
	now := time.Now()
	command := nodeStatusCommand(node, status, why, now)
	command.Evals = EvalsForNode(lt.state.snapshot(), node, now)
	_, err := lt.state.apply(ctx, command)
	return err
}

// nodeStatusCommand returns the command that sets the status if the node is unchanged.
func nodeStatusCommand(node *cluster.Node, status, why string, now time.Time) *state.NodeStatus {
	event := &cluster.NodeEvent{Message: "Node status is " + status, Subsystem: "Cluster", Timestamp: now.UTC().Format(time.RFC3339)}
	if why != "" {
		event.Message += ": " + why
	}
	return &state.NodeStatus{At: now.UnixNano(), ID: node.ID, ModifyIndex: node.ModifyIndex, Status: status, Description: why, Event: event}
}

// EvalsForNode returns the evaluations that a change of the node requires. Blocked evaluations are
// retried automatically.
func EvalsForNode(snapshot *state.Snapshot, node *cluster.Node, now time.Time) []cluster.Evaluation {
	return planner.EvalsForNode(snapshot, node, now)
}
