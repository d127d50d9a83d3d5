package server

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/state"
)

// Heartbeat renews a node's lease with this server, be it the leader or not. A node that was down is ready again when
// the leader hears of it, and work that fits it is planned.
func (s *Server) Heartbeat(ctx context.Context, id cluster.ID) (link.Standing, error) {
	if err := CheckTrusted(s.Snapshot(), id); err != nil {
		return link.Standing{}, err
	}
	s.leases.renew(id, time.Now())
	return s.heartbeatReply(ctx, id)
}

// heartbeatReply is what this server thinks of a node whose lease was renewed just now.
func (s *Server) heartbeatReply(ctx context.Context, id cluster.ID) (link.Standing, error) {
	s.leases.awaitMarkDown(ctx, id)
	if ctx.Err() != nil { // there may be none yet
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

// maxMarkReadyAttempts is how often it is tried to make a node ready while others change it.
const maxMarkReadyAttempts = 5

// markReady makes a node ready that is heard of and is not. Its heartbeats may come several ways at once: the first does it.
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

// Register stores what a node says of itself and counts as a heartbeat.
func (s *Server) Register(ctx context.Context, node *cluster.Node) error {
	now := time.Now()
	s.leases.renew(node.ID, now) // or a request that another server carried here: its heartbeats tell by and by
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

// Renew forgets a node that lives and has it register as if it had just come. It would register again anyway, but only
// after a second in which its work could be taken for lost. So nothing is planned on a state without it: blocked
// evaluations are tried again as soon as a node goes.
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

// planningSnapshot is the newest state, but none of those in the middle of Renew.
func (s *Server) planningSnapshot() *state.Snapshot {
	s.renewMu.RLock()
	defer s.renewMu.RUnlock()
	return s.Snapshot()
}

// registrationMessage is the line in a node's diary for what it now says of itself; known is the node as it was, nil if it is new.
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

// setNodeStatus decides a node's status and has the jobs that it concerns planned anew. A decision is about the node as it was seen:
// CodeConflict if it has changed since.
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

// EvalsForNode are the evaluations that a change of the node asks for. Blocked work is tried again by itself.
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
