// This file implements stopping allocations and jobs without their shutdown delay.

package state

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// SkipShutdownDelay applies a stop, and makes the allocations concerned skip their shutdown delay.
// That includes those that are already waiting for it.
type SkipShutdownDelay struct {
	Stop Command // a DeregisterJob, or a StopAllocs with or without WithAdmission
}

func (ssd *SkipShutdownDelay) kind() Kind      { return KindSkipShutdownDelay }
func (ssd *SkipShutdownDelay) at() int64       { return ssd.Stop.at() }
func (ssd *SkipShutdownDelay) request() string { return ssd.Stop.request() }

func (ssd *SkipShutdownDelay) apply(w *writer) (Result, error) {
	result, err := ssd.Stop.apply(w)
	if err != nil {
		return result, err
	}
	stop := ssd.Stop
	if admitted, ok := stop.(*WithAdmission); ok {
		stop = admitted.Change
	}
	switch stop := stop.(type) {
	case *StopAllocs:
		for _, s := range stop.Stops {
			w.stopWithoutDelay(w.alloc(s.ID), s.Description, s.Transition)
		}
	case *DeregisterJob:
		w.stopJobWithoutDelay(stop)
	}
	return result, nil
}

// stopJobWithoutDelay stops the allocations of a job that was just deregistered. It leaves those on
// unreachable nodes to the scheduler, which marks them lost.
func (w *writer) stopJobWithoutDelay(c *DeregisterJob) {
	entry := w.job(c.Namespace, c.ID)
	if entry == nil {
		return
	}
	description := "the job was stopped"
	if c.Purge {
		description = "the job was purged"
	}
	for _, slot := range slices.Clone(entry.slots) {
		if a := w.allocs.at(slot); a.Occupies() && a.ClientStatus != cluster.ClientUnknown && w.isNodeAlive(a.NodeID) {
			w.stopWithoutDelay(a, description, cluster.DesiredTransition{})
		}
	}
}

// stopWithoutDelay stops an allocation, which may be nil. One that is already stopping keeps its
// reason.
func (w *writer) stopWithoutDelay(old *cluster.Allocation, description string, transition cluster.DesiredTransition) {
	if old == nil || old.SkipsShutdownDelay() {
		return
	}
	if old.ServerTerminal() {
		description, transition = old.Details().DesiredDescription, old.Transition()
	}
	next := old.WithDetails(func(r *cluster.AllocationExtra) { r.DesiredDescription = description + cluster.NoShutdownDelaySuffix })
	if w.hasTypedFields {
		transition.NoShutdownDelay = true
		next.Rare.DesiredTransition = transition
	}
	next.DesiredStatus = max(old.DesiredStatus, cluster.DesiredStop)
	w.replaceAllocAndNotify(old, next)
}

func (ssd *SkipShutdownDelay) encode(e *codec.Encoder) {
	e.TypedField(true) // apply sets DesiredTransition.NoShutdownDelay
	e.Byte(byte(ssd.Stop.kind()))
	e.Byte(versionOf(ssd.Stop))
	ssd.Stop.encode(e)
}

func (ssd *SkipShutdownDelay) decode(d *codec.Decoder) {
	ssd.Stop = decodeWrapped(d, "cannot skip a shutdown delay", KindStopAllocs, KindWithAdmission, KindDeregisterJob, KindDeregisterExact)
}
