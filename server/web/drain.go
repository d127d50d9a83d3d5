// This file implements the routes that drain, evaluate and purge nodes.

package web

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) drainEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.NodeLeaving:  {read: withPathID("node", h.previewDrain)},
		api.NodesImpact:  {read: h.predictImpact},
		api.NodeDrain:    {write: h.drainNode, audit: "drain node"},
		api.NodeEvaluate: {write: h.evaluateNode, audit: "evaluate node"},
		api.NodePurge:    {write: h.purgeNode, audit: "purge node"},
		api.SelfDrained:  {read: readOwnDrain},
	}
}

func readOwnDrain(r *request, sn *state.Snapshot) (readResult, error) {
	n := sn.Node(r.caller.Node)
	drained := n != nil && (n.DrainStrategy != nil ||
		n.SchedulingEligibility == cluster.NodeIneligible && n.LastDrain != nil && n.LastDrain.Status == cluster.DrainStatusComplete)
	return staticResult(drained, state.NodeKey(r.caller.Node)), nil
}

// requestedNode returns the node that the path names, and the snapshot that it came from.
func (h *apiHandler) requestedNode(r *request) (*cluster.Node, *state.Snapshot, error) {
	id, err := r.pathID("node")
	if err != nil {
		return nil, nil, err
	}
	snapshot := h.Core.Snapshot()
	node := snapshot.Node(id)
	if node == nil {
		return nil, nil, cluster.Errorf(cluster.CodeNotFound, "node not found")
	}
	return node, snapshot, nil
}

// applyNodeCommand commits a node command and responds with the IDs of evals.
func (h *apiHandler) applyNodeCommand(r *request, command state.Command, evals []cluster.Evaluation) (writeResult, error) {
	result, err := h.Core.Apply(r.Context(), command)
	if err != nil {
		return writeResult{}, err
	}
	return nodeUpdateResult(result, evals), nil
}

func nodeUpdateResult(result state.Result, evals []cluster.Evaluation) writeResult {
	response := api.NodeUpdateResponse{NodeModifyIndex: result.Index, Meta: api.Meta{Index: result.Index, KnownLeader: true}}
	for _, eval := range evals {
		response.EvalIDs, response.EvalCreateIndex = append(response.EvalIDs, eval.ID), result.Index
	}
	return writeResult{response, result.Index}
}

// drainNode starts, updates or cancels a drain. The leader's drain loop plans the migrations.
func (h *apiHandler) drainNode(r *request) (writeResult, error) {
	var req api.NodeDrainRequest
	if err := r.decode("drain", &req); err != nil {
		return writeResult{}, err
	}
	node, snapshot, err := h.requestedNode(r)
	if err != nil {
		return writeResult{}, err
	}
	if err := maintenance.CheckSchedulingChange(snapshot, node.ID); err != nil {
		return writeResult{}, err
	}
	now := time.Now()
	command := &state.DrainNode{At: now.UnixNano(), RequestID: r.requestID(), ID: node.ID, Spec: req.DrainSpec, MarkEligible: req.MarkEligible, Meta: req.Meta}
	switch {
	case req.DrainSpec == nil && node.DrainStrategy == nil:
		command.Event = drainEvent("Node marked as eligible for scheduling", now)
	case req.DrainSpec == nil:
		command.Event = drainEvent("Node drain disabled", now)
	case node.DrainStrategy == nil:
		command.Event = drainEvent("Node drain strategy set", now)
	default:
		command.Event = drainEvent("Node drain strategy updated", now)
	}
	if req.DrainSpec == nil && (req.MarkEligible || node.DrainStrategy != nil) {
		command.Evals = server.EvalsForNode(snapshot, node, now)
	}
	return h.applyNodeCommand(r, command, command.Evals)
}

func drainEvent(message string, now time.Time) *cluster.NodeEvent {
	return &cluster.NodeEvent{Message: message, Subsystem: "Drain", Timestamp: now.UTC().Format(time.RFC3339)}
}

// evaluateNode creates evaluations for the jobs with allocations on the node, and for all system
// jobs.
func (h *apiHandler) evaluateNode(r *request) (writeResult, error) {
	node, snapshot, err := h.requestedNode(r)
	if err != nil {
		return writeResult{}, err
	}
	now := time.Now()
	command := &state.UpsertEvals{At: now.UnixNano(), Evals: server.EvalsForNode(snapshot, node, now)}
	if len(command.Evals) == 0 {
		return writeResult{api.NodeUpdateResponse{NodeModifyIndex: node.ModifyIndex, Meta: api.Meta{Index: snapshot.Index(), KnownLeader: true}}, snapshot.Index()}, nil
	}
	return h.applyNodeCommand(r, command, command.Evals)
}

// purgeNode removes a node from the state. A live node is registered again at once: it loses its
// drain, eligibility and events, but its allocations keep running.
func (h *apiHandler) purgeNode(r *request) (writeResult, error) {
	if result, done := h.cachedResult(r); done {
		return nodeUpdateResult(result, nil), nil
	}
	node, snapshot, err := h.requestedNode(r)
	if err != nil {
		return writeResult{}, err
	}
	now := time.Now()
	command := &state.DeleteNode{At: now.UnixNano(), RequestID: r.requestID(), ID: node.ID}
	if !node.Alive() {
		command.Evals = server.EvalsForNode(snapshot, node, now)
		return h.applyNodeCommand(r, command, command.Evals)
	}
	result, err := h.Keeper.Renew(r.Context(), command, withoutServerFields(node))
	if err != nil {
		return writeResult{}, err
	}
	return nodeUpdateResult(result, nil), nil
}

// withoutServerFields returns a copy of the node without the fields that servers set.
func withoutServerFields(node *cluster.Node) *cluster.Node {
	next := *node
	next.Status, next.StatusDescription, next.StatusUpdatedAt = "", "", 0
	next.SchedulingEligibility, next.DrainStrategy, next.LastDrain, next.Events = "", nil, nil, nil
	next.CreateIndex, next.ModifyIndex = 0, 0
	return &next
}
