// This file stores nodes, with their status and eligibility.

package state

import (
	"bytes"
	"encoding/json"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// RegisterNode stores a node's registration. For a known node, the server-set fields are kept:
// status, eligibility, events and CreateIndex. An identical registration changes nothing and stores
// no evaluations.
type RegisterNode struct {
	At    int64
	Node  *cluster.Node
	Event *cluster.NodeEvent // node event to add if something changed; may be nil
	Evals []cluster.Evaluation
}

// NodeStatus sets a node's status, as decided by the leader.
type NodeStatus struct {
	At          int64
	ID          cluster.ID
	ModifyIndex uint64 // unless 0, the command fails if the node's ModifyIndex differs
	Status      string
	Description string
	Event       *cluster.NodeEvent
	Evals       []cluster.Evaluation
}

// NodeEligibility marks a node as eligible or ineligible for new allocations.
type NodeEligibility struct {
	At          int64
	RequestID   string
	ID          cluster.ID
	Eligibility string
	Event       *cluster.NodeEvent
	Evals       []cluster.Evaluation
}

// DeleteNode deletes a node. Its allocations stay, and the evaluations replace them.
type DeleteNode struct {
	At        int64
	RequestID string
	ID        cluster.ID
	Evals     []cluster.Evaluation
}

func (n *RegisterNode) kind() Kind         { return KindRegisterNode }
func (s *NodeStatus) kind() Kind           { return KindNodeStatus }
func (n *NodeEligibility) kind() Kind      { return KindNodeEligibility }
func (n *DeleteNode) kind() Kind           { return KindDeleteNode }
func (n *RegisterNode) at() int64          { return n.At }
func (s *NodeStatus) at() int64            { return s.At }
func (n *NodeEligibility) at() int64       { return n.At }
func (n *DeleteNode) at() int64            { return n.At }
func (n *RegisterNode) request() string    { return "" }
func (s *NodeStatus) request() string      { return "" }
func (n *NodeEligibility) request() string { return n.RequestID }
func (n *DeleteNode) request() string      { return n.RequestID }

const maxNodeEvents = 10

func (n *RegisterNode) apply(w *writer) (Result, error) {
	next := *n.Node
	old := w.node(next.ID)
	if old != nil {
		copyServerFields(&next, old)
		if sameNode(&next, old) {
			return Result{}, nil
		}
	} else {
		next.CreateIndex = w.index
		next.StatusUpdatedAt = w.at / 1e9
		if next.Status == "" {
			next.Status = cluster.NodeStatusInitializing
		}
		if next.SchedulingEligibility == "" {
			next.SchedulingEligibility = cluster.NodeEligible
		}
	}
	w.putNode(&next, n.Event)
	w.putEvals(n.Evals)
	return Result{}, nil
}

// copyServerFields copies the server-set fields to a node that registers again.
func copyServerFields(next, old *cluster.Node) {
	next.Status, next.StatusDescription, next.StatusUpdatedAt = old.Status, old.StatusDescription, old.StatusUpdatedAt
	next.SchedulingEligibility = old.SchedulingEligibility
	next.DrainStrategy, next.LastDrain = old.DrainStrategy, old.LastDrain
	next.Events = old.Events
	next.CreateIndex, next.ModifyIndex = old.CreateIndex, old.ModifyIndex
}

func sameNode(a, b *cluster.Node) bool {
	textA, errA := json.Marshal((*plainNode)(a))
	textB, errB := json.Marshal((*plainNode)(b))
	return errA == nil && errB == nil && bytes.Equal(textA, textB)
}

// node returns a registered node, or nil.
func (w *writer) node(id cluster.ID) *cluster.Node {
	number, ok := w.nodeOf[id]
	if !ok {
		return nil
	}
	return w.nodes.At(number).node
}

// putNode stores a changed node, and adds the event to its history.
func (w *writer) putNode(next *cluster.Node, event *cluster.NodeEvent) {
	next.ModifyIndex = w.index
	if event != nil {
		stored := *event
		stored.CreateIndex = w.index
		kept := next.Events[max(0, len(next.Events)+1-maxNodeEvents):]
		next.Events = append(append(make([]cluster.NodeEvent, 0, len(kept)+1), kept...), stored)
	}
	entry := w.nodeForWrite(next.ID)
	entry.node = next
	w.touchNode(entry)
	w.recordChange(Change{Object: next})
}

func nodeNotFoundError(verb string, id cluster.ID) error {
	return cluster.Errorf(cluster.CodeNotFound, "%s node %s: node not found", verb, id)
}

func (s *NodeStatus) apply(w *writer) (Result, error) {
	old := w.node(s.ID)
	if old == nil {
		return Result{}, nodeNotFoundError("update status of", s.ID)
	}
	if s.ModifyIndex != 0 && old.ModifyIndex != s.ModifyIndex {
		return Result{}, cluster.Errorf(cluster.CodeConflict, "update status of node %s: it was modified concurrently", s.ID)
	}
	if old.Status != s.Status || old.StatusDescription != s.Description {
		next := *old
		next.Status, next.StatusDescription, next.StatusUpdatedAt = s.Status, s.Description, w.at/1e9
		w.putNode(&next, s.Event)
		if next.Alive() && !old.Alive() {
			w.touchUnknownAllocs(s.ID)
		}
	}
	w.putEvals(s.Evals)
	return Result{}, nil
}

func (n *NodeEligibility) apply(w *writer) (Result, error) {
	old := w.node(n.ID)
	if old == nil {
		return Result{}, nodeNotFoundError("update eligibility of", n.ID)
	}
	if old.DrainStrategy != nil && n.Eligibility == cluster.NodeEligible {
		return Result{}, cluster.Errorf(cluster.CodeRejected,
			"make node %s eligible: it is draining: cancel the drain first (`cluster node drain -disable %s`)", n.ID, n.ID.Short())
	}
	if old.SchedulingEligibility != n.Eligibility {
		next := *old
		next.SchedulingEligibility = n.Eligibility
		w.putNode(&next, n.Event)
	}
	w.putEvals(n.Evals)
	return Result{}, nil
}

func (n *DeleteNode) apply(w *writer) (Result, error) {
	if w.node(n.ID) == nil {
		return Result{}, nodeNotFoundError("delete", n.ID)
	}
	w.deleteNode(n.ID)
	w.putEvals(n.Evals)
	return Result{}, nil
}

func (w *writer) deleteNode(id cluster.ID) {
	entry := w.nodeForWrite(id)
	w.recordChange(Change{Object: entry.node, Gone: true})
	entry.node = nil
	w.touchNode(entry)
	w.markRemoved(Nodes)
	w.dropNode(id)
}

func (n *RegisterNode) encode(e *codec.Encoder) {
	encodeNode(e, n.Node)
	codec.EncodeOptional(e, n.Event, encodeNodeEvent)
	encodeEvals(e, n.Evals)
}

func (n *RegisterNode) decode(d *codec.Decoder) {
	n.At = d.Base
	n.Node = decodeNode(d)
	n.Event = codec.DecodeOptional(d, decodeNodeEvent)
	n.Evals = decodeEvals(d)
}

func (s *NodeStatus) encode(e *codec.Encoder) {
	e.RawID(s.ID)
	e.String(s.Status)
	e.String(s.Description)
	codec.EncodeOptional(e, s.Event, encodeNodeEvent)
	encodeEvals(e, s.Evals)
	if s.version() >= 2 {
		e.Uint(s.ModifyIndex)
	}
}

// version returns 2 if the command checks the node's ModifyIndex.
func (s *NodeStatus) version() byte {
	if s.ModifyIndex != 0 {
		return 2
	}
	return 1
}

func (s *NodeStatus) decode(d *codec.Decoder) {
	s.At = d.Base
	s.ID = d.RawID()
	s.Status = d.String()
	s.Description = d.String()
	s.Event = codec.DecodeOptional(d, decodeNodeEvent)
	s.Evals = decodeEvals(d)
	if d.Version >= 2 {
		s.ModifyIndex = d.Uint()
	}
}

func (n *NodeEligibility) encode(e *codec.Encoder) {
	e.Bytes(n.RequestID)
	e.RawID(n.ID)
	e.String(n.Eligibility)
	codec.EncodeOptional(e, n.Event, encodeNodeEvent)
	encodeEvals(e, n.Evals)
}

func (n *NodeEligibility) decode(d *codec.Decoder) {
	n.At = d.Base
	n.RequestID = string(d.Bytes())
	n.ID = d.RawID()
	n.Eligibility = d.String()
	n.Event = codec.DecodeOptional(d, decodeNodeEvent)
	n.Evals = decodeEvals(d)
}

func (n *DeleteNode) encode(e *codec.Encoder) {
	e.Bytes(n.RequestID)
	e.RawID(n.ID)
	encodeEvals(e, n.Evals)
}

func (n *DeleteNode) decode(d *codec.Decoder) {
	n.At = d.Base
	n.RequestID = string(d.Bytes())
	n.ID = d.RawID()
	n.Evals = decodeEvals(d)
}

func encodeNodeEvent(e *codec.Encoder, v *cluster.NodeEvent) { e.JSON(v) }
func decodeNodeEvent(d *codec.Decoder, v *cluster.NodeEvent) { d.JSON(v) }

// numberedNode is a saved node, as saved allocations refer to it.
type numberedNode struct {
	number uint64
	name   string
}

func (sn *Snapshot) saveNodes(s *saver) {
	for id, number := range sn.nodeNumbers.All() {
		entry := sn.nodes.At(number)
		e := s.item(0)
		e.RawID(id)
		codec.EncodeOptional(e, entry.node, encodeNode)
		e.Uint(entry.changed)
		e.Uint(entry.allocsChanged)
		saved := numberedNode{number: uint64(len(s.nodes))}
		if entry.node != nil {
			saved.name = entry.node.Name
		}
		s.nodes[id] = saved
	}
}

func (l *loader) loadNode(d *codec.Decoder) {
	id := d.RawID()
	node := codec.DecodeOptional(d, func(d *codec.Decoder, n *cluster.Node) { *n = *decodeNode(d) })
	changed, allocsChanged := d.Uint(), d.Uint()
	if _, ok := l.w.nodeOf[id]; ok || d.Err != nil {
		d.Fail("duplicate node %s", id)
		return
	}
	entry := l.w.nodeForWrite(id)
	entry.node, entry.changed, entry.allocsChanged = node, changed, allocsChanged
	l.nodes = append(l.nodes, entry)
}
