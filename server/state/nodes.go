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

func (c *RegisterNode) kind() Kind         { return KindRegisterNode }
func (c *NodeStatus) kind() Kind           { return KindNodeStatus }
func (c *NodeEligibility) kind() Kind      { return KindNodeEligibility }
func (c *DeleteNode) kind() Kind           { return KindDeleteNode }
func (c *RegisterNode) at() int64          { return c.At }
func (c *NodeStatus) at() int64            { return c.At }
func (c *NodeEligibility) at() int64       { return c.At }
func (c *DeleteNode) at() int64            { return c.At }
func (c *RegisterNode) request() string    { return "" }
func (c *NodeStatus) request() string      { return "" }
func (c *NodeEligibility) request() string { return c.RequestID }
func (c *DeleteNode) request() string      { return c.RequestID }

const maxNodeEvents = 10

func (c *RegisterNode) apply(w *writer) (Result, error) {
	next := *c.Node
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
	w.putNode(&next, c.Event)
	w.putEvals(c.Evals)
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

func (c *NodeStatus) apply(w *writer) (Result, error) {
	old := w.node(c.ID)
	if old == nil {
		return Result{}, nodeNotFoundError("update status of", c.ID)
	}
	if c.ModifyIndex != 0 && old.ModifyIndex != c.ModifyIndex {
		return Result{}, cluster.Errorf(cluster.CodeConflict, "update status of node %s: it was modified concurrently", c.ID)
	}
	if old.Status != c.Status || old.StatusDescription != c.Description {
		next := *old
		next.Status, next.StatusDescription, next.StatusUpdatedAt = c.Status, c.Description, w.at/1e9
		w.putNode(&next, c.Event)
		if next.Alive() && !old.Alive() {
			w.touchUnknownAllocs(c.ID)
		}
	}
	w.putEvals(c.Evals)
	return Result{}, nil
}

func (c *NodeEligibility) apply(w *writer) (Result, error) {
	old := w.node(c.ID)
	if old == nil {
		return Result{}, nodeNotFoundError("update eligibility of", c.ID)
	}
	if old.DrainStrategy != nil && c.Eligibility == cluster.NodeEligible {
		return Result{}, cluster.Errorf(cluster.CodeRejected,
			"make node %s eligible: it is draining: cancel the drain first (`cluster node drain -disable %s`)", c.ID, c.ID.Short())
	}
	if old.SchedulingEligibility != c.Eligibility {
		next := *old
		next.SchedulingEligibility = c.Eligibility
		w.putNode(&next, c.Event)
	}
	w.putEvals(c.Evals)
	return Result{}, nil
}

func (c *DeleteNode) apply(w *writer) (Result, error) {
	if w.node(c.ID) == nil {
		return Result{}, nodeNotFoundError("delete", c.ID)
	}
	w.deleteNode(c.ID)
	w.putEvals(c.Evals)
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

func (c *RegisterNode) encode(e *codec.Encoder) {
	encodeNode(e, c.Node)
	codec.EncodeOptional(e, c.Event, encodeNodeEvent)
	encodeEvals(e, c.Evals)
}

func (c *RegisterNode) decode(d *codec.Decoder) {
	c.At = d.Base
	c.Node = decodeNode(d)
	c.Event = codec.DecodeOptional(d, decodeNodeEvent)
	c.Evals = decodeEvals(d)
}

func (c *NodeStatus) encode(e *codec.Encoder) {
	e.RawID(c.ID)
	e.String(c.Status)
	e.String(c.Description)
	codec.EncodeOptional(e, c.Event, encodeNodeEvent)
	encodeEvals(e, c.Evals)
	if c.version() >= 2 {
		e.Uint(c.ModifyIndex)
	}
}

// version returns 2 if the command checks the node's ModifyIndex.
func (c *NodeStatus) version() byte {
	if c.ModifyIndex != 0 {
		return 2
	}
	return 1
}

func (c *NodeStatus) decode(d *codec.Decoder) {
	c.At = d.Base
	c.ID = d.RawID()
	c.Status = d.String()
	c.Description = d.String()
	c.Event = codec.DecodeOptional(d, decodeNodeEvent)
	c.Evals = decodeEvals(d)
	if d.Version >= 2 {
		c.ModifyIndex = d.Uint()
	}
}

func (c *NodeEligibility) encode(e *codec.Encoder) {
	e.Bytes(c.RequestID)
	e.RawID(c.ID)
	e.String(c.Eligibility)
	codec.EncodeOptional(e, c.Event, encodeNodeEvent)
	encodeEvals(e, c.Evals)
}

func (c *NodeEligibility) decode(d *codec.Decoder) {
	c.At = d.Base
	c.RequestID = string(d.Bytes())
	c.ID = d.RawID()
	c.Eligibility = d.String()
	c.Event = codec.DecodeOptional(d, decodeNodeEvent)
	c.Evals = decodeEvals(d)
}

func (c *DeleteNode) encode(e *codec.Encoder) {
	e.Bytes(c.RequestID)
	e.RawID(c.ID)
	encodeEvals(e, c.Evals)
}

func (c *DeleteNode) decode(d *codec.Decoder) {
	c.At = d.Base
	c.RequestID = string(d.Bytes())
	c.ID = d.RawID()
	c.Evals = decodeEvals(d)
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
