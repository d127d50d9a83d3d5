// This file handles node heartbeats, node registration and node status changes.

package server

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/state"
)

// Heartbeat renews a node's lease with this server, whether or not it is the leader. When the
// leader hears from a node that is down, the node becomes ready and the jobs that may fit on it are
// evaluated.
func (s *Server) Heartbeat(ctx context.Context, id cluster.ID) (link.Standing, error) {
	if err := CheckTrusted(s.Snapshot(), id); err != nil {
		return link.Standing{}, err
	}
	s.leases.renew(id, time.Now())
	return s.heartbeatReply(ctx, id)
}

// heartbeatReply returns this server's view of a node whose lease was just renewed.
func (s *Server) heartbeatReply(ctx context.Context, id cluster.ID) (link.Standing, error) {
	s.leases.awaitMarkDown(ctx, id)
	if ctx.Err() != nil { // the decision may still be pending
		return link.Standing{}, context.Cause(ctx)
	}
	reply := link.Standing{Leader: s.leading.Load() != nil && s.leaderCache.verify(ctx, s.Barrier)}
	node := s.Snapshot().Node(id)
	if node == nil {
		reply.Unknown = reply.Leader
		return reply, nil
	}
	reply.Status = node.Status
	if !reply.Leader || node.Status == cluster.NodeStatusReady {
		return reply, nil
	}
	if err := s.markReady(ctx, id, "heartbeat resumed"); err != nil {
		return reply, err
	}
	reply.Status = cluster.NodeStatusReady
	return reply, nil
}

// maxMarkReadyAttempts limits the attempts to mark a node ready while it is modified concurrently.
const maxMarkReadyAttempts = 5

// markReady sets a node's status to ready, unless it already is. Heartbeats may arrive by several
// routes at once; the first one makes the change.
func (s *Server) markReady(ctx context.Context, id cluster.ID, why string) (err error) {
	for range maxMarkReadyAttempts {
		node := s.Snapshot().Node(id)
		if node == nil || node.Status == cluster.NodeStatusReady {
			return nil
		}
		if err = s.setNodeStatus(ctx, node, cluster.NodeStatusReady, why); cluster.CodeOf(err) != cluster.CodeConflict {
			return err
		}
	}
	return err
}

// Register stores a node's registration. It also counts as a heartbeat.
func (s *Server) Register(ctx context.Context, node *cluster.Node) error {
	now := time.Now()
	s.leases.renew(node.ID, now) // another server may have forwarded the request; later heartbeats show that
	snapshot := s.Snapshot()
	known := snapshot.Node(node.ID)
	next := *node
	if known == nil {
		next.Status = cluster.NodeStatusReady
	}
	event := &cluster.NodeEvent{Message: registrationMessage(known, node), Subsystem: "Cluster", Timestamp: now.UTC().Format(time.RFC3339)}
	_, err := s.Apply(ctx, &state.RegisterNode{At: now.UnixNano(), Node: &next, Event: event,
		Evals: EvalsForNode(snapshot, node, now)})
	if err != nil {
		return err
	}
	return s.markReady(ctx, node.ID, "")
}

// Renew purges a live node and immediately registers it as a new node. The node would register
// again by itself, but only after a second in which its allocations could be considered lost. The
// planner never sees the state without the node, which matters because blocked evaluations are
// retried as soon as a node is removed.
func (s *Server) Renew(ctx context.Context, purge *state.DeleteNode, node *cluster.Node) (state.Result, error) {
	s.renewMu.Lock()
	defer s.renewMu.Unlock()
	result, err := s.Apply(ctx, purge)
	if err != nil {
		return result, err
	}
	if err := s.Register(context.WithoutCancel(ctx), node); err != nil {
		s.logger.Warn("cannot re-register a purged node that is still alive; waiting for it to register itself", "node", node.ID, "err", err)
	}
	return result, nil
}

// planningSnapshot returns the newest state, but never one from the middle of [Server.Renew].
func (s *Server) planningSnapshot() *state.Snapshot {
	s.renewMu.RLock()
	defer s.renewMu.RUnlock()
	return s.Snapshot()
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
func (s *Server) setNodeStatus(ctx context.Context, node *cluster.Node, status, why string) error {
	now := time.Now()
	event := &cluster.NodeEvent{Message: "Node status is " + status, Subsystem: "Cluster", Timestamp: now.UTC().Format(time.RFC3339)}
	if why != "" {
		event.Message += ": " + why
	}
	_, err := s.Apply(ctx, &state.NodeStatus{At: now.UnixNano(), ID: node.ID, ModifyIndex: node.ModifyIndex, Status: status, Description: why,
		Event: event, Evals: EvalsForNode(s.Snapshot(), node, now)})
	return err
}

// EvalsForNode returns the evaluations that a change of the node requires. Blocked evaluations are
// retried automatically.
func EvalsForNode(snapshot *state.Snapshot, node *cluster.Node, now time.Time) []cluster.Evaluation {
	seed := randomSeed()
	var evals []cluster.Evaluation
	for _, job := range affectedJobs(snapshot, node.ID) {
		eval := job.NewEval(cluster.IDFrom(seed, uint32(len(evals))), cluster.TriggerNodeUpdate, now)
		eval.NodeID, eval.NodeModifyIndex = node.ID, node.ModifyIndex
		evals = append(evals, eval)
	}
	return evals
}
