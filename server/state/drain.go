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

func (dn *DrainNode) kind() Kind      { return KindDrainNode }
func (ed *EndDrain) kind() Kind       { return KindEndDrain }
func (dn *DrainNode) at() int64       { return dn.At }
func (ed *EndDrain) at() int64        { return ed.At }
func (dn *DrainNode) request() string { return dn.RequestID }
func (ed *EndDrain) request() string  { return "" }

func (dn *DrainNode) apply(w *writer) (Result, error) {
	old := w.node(dn.ID)
	if old == nil {
		return Result{}, nodeNotFoundError("drain", dn.ID)
	}
	next := *old
	changed := dn.startDrain(&next, w.commandTime())
	if dn.Spec == nil {
		changed = dn.cancelDrain(&next, w.commandTime())
	}
	if changed {
		w.putNode(&next, dn.Event)
	}
	w.putEvals(dn.Evals)
	return Result{}, nil
}

// startDrain sets the node's drain strategy. A drain in progress continues, with its deadline
// counted from now.
func (dn *DrainNode) startDrain(n *cluster.Node, now time.Time) bool {
	if dn.Spec == nil {
		return false
	}
	strategy := &cluster.DrainStrategy{DrainSpec: *dn.Spec, StartedAt: now}
	switch {
	case dn.Spec.Deadline > 0:
		strategy.ForceDeadline = now.Add(dn.Spec.Deadline)
	case dn.Spec.Deadline < 0:
		strategy.ForceDeadline = now
	}
	last := cluster.LastDrain{StartedAt: now, UpdatedAt: now, Status: cluster.DrainStatusDraining, Meta: maps.Clone(dn.Meta)}
	if n.DrainStrategy != nil {
		strategy.StartedAt, last.StartedAt = n.DrainStrategy.StartedAt, n.DrainStrategy.StartedAt
		last.Meta = mergedMeta(n.LastDrain.Meta, dn.Meta)
	}
	n.DrainStrategy, n.LastDrain, n.SchedulingEligibility = strategy, &last, cluster.NodeIneligible
	return true
}

// cancelDrain cancels the node's drain, if there is one.
func (dn *DrainNode) cancelDrain(n *cluster.Node, now time.Time) (changed bool) {
	if n.DrainStrategy != nil {
		n.DrainStrategy, changed = nil, true
		n.LastDrain = finishedDrain(n.LastDrain, cluster.DrainStatusCanceled, now)
		n.LastDrain.Meta = mergedMeta(n.LastDrain.Meta, dn.Meta)
	}
	if dn.MarkEligible && n.SchedulingEligibility != cluster.NodeEligible {
		n.SchedulingEligibility, changed = cluster.NodeEligible, true
	}
	return changed
}

func (ed *EndDrain) apply(w *writer) (Result, error) {
	old := w.node(ed.ID)
	if old == nil || old.DrainStrategy == nil || old.ModifyIndex != ed.ModifyIndex {
		return Result{}, nil
	}
	next := *old
	next.DrainStrategy = nil
	next.LastDrain = finishedDrain(old.LastDrain, cluster.DrainStatusComplete, w.commandTime())
	w.putNode(&next, ed.Event)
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

func (dn *DrainNode) encode(e *codec.Encoder) {
	e.Bytes(dn.RequestID)
	e.RawID(dn.ID)
	codec.EncodeOptional(e, dn.Spec, func(e *codec.Encoder, s *cluster.DrainSpec) {
		e.Int(int64(s.Deadline))
		e.Bool(s.IgnoreSystemJobs)
	})
	e.Bool(dn.MarkEligible)
	codec.EncodeMap(e, dn.Meta, e.Bytes)
	codec.EncodeOptional(e, dn.Event, encodeNodeEvent)
	encodeEvals(e, dn.Evals)
}

func (dn *DrainNode) decode(d *codec.Decoder) {
	dn.At = d.Base
	dn.RequestID = string(d.Bytes())
	dn.ID = d.RawID()
	dn.Spec = codec.DecodeOptional(d, func(d *codec.Decoder, s *cluster.DrainSpec) {
		*s = cluster.DrainSpec{Deadline: time.Duration(d.Int()), IgnoreSystemJobs: d.Bool()}
	})
	dn.MarkEligible = d.Bool()
	dn.Meta = codec.DecodeMap(d, func() string { return string(d.Bytes()) })
	dn.Event = codec.DecodeOptional(d, decodeNodeEvent)
	dn.Evals = decodeEvals(d)
}

func (ed *EndDrain) encode(e *codec.Encoder) {
	e.RawID(ed.ID)
	e.Uint(ed.ModifyIndex)
	codec.EncodeOptional(e, ed.Event, encodeNodeEvent)
}

func (ed *EndDrain) decode(d *codec.Decoder) {
	ed.At = d.Base
	ed.ID = d.RawID()
	ed.ModifyIndex = d.Uint()
	ed.Event = codec.DecodeOptional(d, decodeNodeEvent)
}
