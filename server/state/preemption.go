// This file applies and encodes preemption: the evictions that belong to a plan's placements.

package state

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// hasPreemptions reports whether any placement takes over the resources of other allocations.
func (c *CommitPlan) hasPreemptions() bool {
	for i := range c.Plan.Places {
		if c.Plan.Places[i].Preemption != nil {
			return true
		}
	}
	return false
}

// PriorityOf returns the priority that protects an allocation from preemption: that of its job's
// newest version, or its own if the job was purged.
func (sn *Snapshot) PriorityOf(a *cluster.Allocation) int {
	return priorityOf(a, sn.job(a.Namespace(), a.JobID()))
}

func priorityOf(a *cluster.Allocation, entry *jobEntry) int {
	if entry != nil && entry.job != nil {
		return entry.job.Priority
	}
	return a.Job.Priority
}

// dropInvalidPreemptions extends the result of findDroppedPlacements. The preempting placements on
// a node are applied together or not at all. They are dropped if one of them is no longer allowed,
// or if a dropped placement changes what the scheduler assumed about that node.
func (w *writer) dropInvalidPreemptions(p *cluster.Plan, priority int, dropped []int, unreplaced []cluster.ID) ([]int, []cluster.ID) {
	isDropped, changed := map[int]bool{}, map[cluster.ID]bool{}
	markChanged := func(i int) {
		isDropped[i], changed[p.Places[i].NodeID] = true, true
		if old := w.alloc(p.Places[i].Previous); old != nil {
			changed[old.NodeID] = true
		}
	}
	for _, i := range dropped {
		markChanged(i)
	}
	evicted := map[cluster.ID]bool{}
	for i := range p.Places {
		if place := &p.Places[i]; place.Preemption != nil && !w.isPreemptionValid(place, priority, evicted) {
			changed[place.NodeID] = true
		}
	}
	for before := -1; before != len(dropped); {
		before = len(dropped)
		for i := range p.Places {
			place := &p.Places[i]
			if place.Preemption == nil || isDropped[i] || !changed[place.NodeID] {
				continue
			}
			markChanged(i)
			dropped = append(dropped, i)
			if !place.Previous.IsZero() {
				unreplaced = append(unreplaced, place.Previous)
			}
		}
	}
	slices.Sort(dropped)
	return dropped, unreplaced
}

// isPreemptionValid reports whether the job may still evict the placement's victims, and the
// allocations that it awaits are stopping. evicted collects the victims of the plan so far.
func (w *writer) isPreemptionValid(place *cluster.Placement, priority int, evicted map[cluster.ID]bool) bool {
	for _, id := range place.Preemption.Awaited {
		if a := w.alloc(id); a != nil && !a.Terminal() && !evicted[id] {
			return false
		}
	}
	for _, id := range place.Preemption.Victims {
		if a := w.alloc(id); a != nil && !a.Terminal() && (a.NodeID != place.NodeID || !cluster.MayPreempt(priority, priorityOf(a, w.job(a.Namespace(), a.JobID())))) {
			return false
		}
		evicted[id] = true
	}
	return true
}

// evictFor evicts the victims of a new allocation, and returns the preemption to record on it. A
// victim that has stopped since the plan was made keeps its status, and is only awaited.
func (w *writer) evictFor(by cluster.ID, planned *cluster.Preemption) *cluster.Preemption {
	done := &cluster.Preemption{Awaited: slices.Clip(planned.Awaited)}
	for _, id := range planned.Victims {
		old := w.alloc(id)
		if old == nil || old.Terminal() {
			done.Awaited = append(done.Awaited, id)
			continue
		}
		// The description names no job: a token that may read the victim need not cover that job.
		next := old.WithDetails(func(r *cluster.AllocationExtra) {
			r.DesiredDescription, r.PreemptedBy = "preempted by allocation "+by.Short()+", which has a higher priority", by
		})
		next.DesiredStatus = cluster.DesiredEvict
		w.replaceAllocAndNotify(old, next)
		done.Victims = append(done.Victims, id)
	}
	return done
}

// evaluatePreemptedJobs creates one evaluation for each job that lost an allocation to the plan, to
// place its replacement.
func (w *writer) evaluatePreemptedJobs(c *CommitPlan) {
	seen := map[cluster.JobKey]bool{}
	for i := range c.Plan.Places {
		if c.Plan.Places[i].Preemption == nil {
			continue
		}
		for _, id := range c.Plan.Places[i].Preemption.Victims {
			a := w.alloc(id)
			if a == nil || a.DesiredStatus != cluster.DesiredEvict || a.AllocModifyIndex != w.index || seen[a.Job.Key()] {
				continue
			}
			seen[a.Job.Key()] = true
			if entry := w.job(a.Namespace(), a.JobID()); entry != nil && entry.job != nil {
				// Allocations and volume claims take their IDs from the low indexes.
				eval := entry.job.NewEval(cluster.IDFrom(c.Seed, -uint32(len(seen))), cluster.TriggerPreemption, time.Unix(0, w.at))
				w.putEval(&eval)
			}
		}
	}
}

func encodePreemption(e *codec.Encoder, p *cluster.Preemption) {
	codec.EncodeIDs(e, p.Victims)
	codec.EncodeIDs(e, p.Awaited)
}

func decodePreemption(d *codec.Decoder, p *cluster.Preemption) {
	p.Victims, p.Awaited = codec.DecodeIDs(d), codec.DecodeIDs(d)
}

// preemptionFormat is the snapshot format that added framePreemptions.
const preemptionFormat = 12

func isPartOfPreemption(a *cluster.Allocation) bool {
	return a.Rare != nil && (a.Rare.Preemption != nil || !a.Rare.PreemptedBy.IsZero())
}

// savePreemptions writes the preemption fields of the few allocations that have them.
func (sn *Snapshot) savePreemptions(s *saver) {
	if s.format < preemptionFormat {
		return
	}
	for a := range sn.Allocs() {
		if isPartOfPreemption(a) {
			e := s.item(0)
			e.RawID(a.ID)
			e.ID(a.Rare.PreemptedBy)
			codec.EncodeOptional(e, a.Rare.Preemption, encodePreemption)
		}
	}
}

// loadPreemption completes an allocation in place, which no reader can see yet.
func (l *loader) loadPreemption(d *codec.Decoder) {
	id := cluster.ID(d.RawID())
	a := l.w.alloc(id)
	if a == nil || a.Rare == nil {
		d.Fail("a preemption refers to allocation %s, which is missing or has no details", id)
		return
	}
	a.Rare.PreemptedBy, a.Rare.Preemption = d.ID(), codec.DecodeOptional(d, decodePreemption)
}
