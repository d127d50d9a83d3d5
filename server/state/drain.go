// This file implements the commands that start, cancel and complete node drains.

package state

import (
	"maps"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// DrainNode starts or changes the drain of a node, or cancels it if Spec is nil. A draining node is
// ineligible for new allocations, and stays so after the drain unless MarkEligible is set. If the
// command changes nothing, the node is not written.
type DrainNode struct {
	At           int64
	RequestID    string
	ID           cluster.ID
	Spec         *cluster.DrainSpec // nil cancels the drain
	MarkEligible bool               // applies only if Spec is nil
	Meta         map[string]string  // merged into the drain's existing metadata
	Event        *cluster.NodeEvent
	Evals        []cluster.Evaluation
}

// EndDrain marks a node's drain as complete. It changes nothing if the node was modified after
// ModifyIndex.
type EndDrain struct {
	At          int64
	ID          cluster.ID
	ModifyIndex uint64
	Event       *cluster.NodeEvent
}

func (c *DrainNode) kind() Kind      { return KindDrainNode }
func (c *EndDrain) kind() Kind       { return KindEndDrain }
func (c *DrainNode) at() int64       { return c.At }
func (c *EndDrain) at() int64        { return c.At }
func (c *DrainNode) request() string { return c.RequestID }
func (c *EndDrain) request() string  { return "" }

func (c *DrainNode) apply(w *writer) (Result, error) {
	old := w.node(c.ID)
	if old == nil {
		return Result{}, nodeNotFoundError("drain", c.ID)
	}
	next := *old
	changed := c.startDrain(&next, w.commandTime())
	if c.Spec == nil {
		changed = c.cancelDrain(&next, w.commandTime())
	}
	if changed {
		w.putNode(&next, c.Event)
	}
	w.putEvals(c.Evals)
	return Result{}, nil
}

// startDrain sets the node's drain strategy. A drain in progress continues, with its deadline
// counted from now.
func (c *DrainNode) startDrain(n *cluster.Node, now time.Time) bool {
	if c.Spec == nil {
		return false
	}
	strategy := &cluster.DrainStrategy{DrainSpec: *c.Spec, StartedAt: now}
	switch {
	case c.Spec.Deadline > 0:
		strategy.ForceDeadline = now.Add(c.Spec.Deadline)
	case c.Spec.Deadline < 0:
		strategy.ForceDeadline = now
	}
	last := cluster.LastDrain{StartedAt: now, UpdatedAt: now, Status: cluster.DrainStatusDraining, Meta: maps.Clone(c.Meta)}
	if n.DrainStrategy != nil {
		strategy.StartedAt, last.StartedAt = n.DrainStrategy.StartedAt, n.DrainStrategy.StartedAt
		last.Meta = mergedMeta(n.LastDrain.Meta, c.Meta)
	}
	n.DrainStrategy, n.LastDrain, n.SchedulingEligibility = strategy, &last, cluster.NodeIneligible
	return true
}

// cancelDrain cancels the node's drain, if there is one.
func (c *DrainNode) cancelDrain(n *cluster.Node, now time.Time) (changed bool) {
	if n.DrainStrategy != nil {
		n.DrainStrategy, changed = nil, true
		n.LastDrain = finishedDrain(n.LastDrain, cluster.DrainStatusCanceled, now)
		n.LastDrain.Meta = mergedMeta(n.LastDrain.Meta, c.Meta)
	}
	if c.MarkEligible && n.SchedulingEligibility != cluster.NodeEligible {
		n.SchedulingEligibility, changed = cluster.NodeEligible, true
	}
	return changed
}

func (c *EndDrain) apply(w *writer) (Result, error) {
	old := w.node(c.ID)
	if old == nil || old.DrainStrategy == nil || old.ModifyIndex != c.ModifyIndex {
		return Result{}, nil
	}
	next := *old
	next.DrainStrategy = nil
	next.LastDrain = finishedDrain(old.LastDrain, cluster.DrainStatusComplete, w.commandTime())
	w.putNode(&next, c.Event)
	return Result{}, nil
}

// finishedDrain returns a copy of the drain record with its final status.
func finishedDrain(of *cluster.LastDrain, status string, now time.Time) *cluster.LastDrain {
	next := *of
	next.Status, next.UpdatedAt = status, now
	return &next
}

func mergedMeta(old, more map[string]string) map[string]string {
	if len(more) == 0 {
		return old
	}
	merged := make(map[string]string, len(old)+len(more))
	maps.Copy(merged, old)
	maps.Copy(merged, more)
	return merged
}

// commandTime returns the time of the command being applied.
func (w *writer) commandTime() time.Time { return time.Unix(0, w.at).UTC() }

func (c *DrainNode) encode(e *codec.Encoder) {
	e.Bytes(c.RequestID)
	e.RawID(c.ID)
	codec.EncodeOptional(e, c.Spec, func(e *codec.Encoder, s *cluster.DrainSpec) {
		e.Int(int64(s.Deadline))
		e.Bool(s.IgnoreSystemJobs)
	})
	e.Bool(c.MarkEligible)
	codec.EncodeMap(e, c.Meta, e.Bytes)
	codec.EncodeOptional(e, c.Event, encodeNodeEvent)
	encodeEvals(e, c.Evals)
}

func (c *DrainNode) decode(d *codec.Decoder) {
	c.At = d.Base
	c.RequestID = string(d.Bytes())
	c.ID = d.RawID()
	c.Spec = codec.DecodeOptional(d, func(d *codec.Decoder, s *cluster.DrainSpec) {
		*s = cluster.DrainSpec{Deadline: time.Duration(d.Int()), IgnoreSystemJobs: d.Bool()}
	})
	c.MarkEligible = d.Bool()
	c.Meta = codec.DecodeMap(d, func() string { return string(d.Bytes()) })
	c.Event = codec.DecodeOptional(d, decodeNodeEvent)
	c.Evals = decodeEvals(d)
}

func (c *EndDrain) encode(e *codec.Encoder) {
	e.RawID(c.ID)
	e.Uint(c.ModifyIndex)
	codec.EncodeOptional(e, c.Event, encodeNodeEvent)
}

func (c *EndDrain) decode(d *codec.Decoder) {
	c.At = d.Base
	c.ID = d.RawID()
	c.ModifyIndex = d.Uint()
	c.Event = codec.DecodeOptional(d, decodeNodeEvent)
}
