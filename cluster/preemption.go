// This file defines preemption: the eviction of allocations for a job with a higher priority.

package cluster

import (
	"slices"
	"time"
)

// PreemptionPriorityGap is how much higher a job's priority must be than that of the jobs whose
// allocations it evicts.
const PreemptionPriorityGap = 10

// MaxEvictionDelay limits the shutdown delay of an evicted allocation's tasks, so that a job cannot
// hold up one with a higher priority.
const MaxEvictionDelay = 30 * time.Second

// AttributePreemption marks nodes that delay an allocation's start until the allocations that it
// preempted have stopped. Nothing is preempted on other nodes.
const AttributePreemption = "cluster.preemption"

// MayPreempt reports whether a job with the given priority may evict allocations of a job with the
// victim's. Both are those of the jobs' newest versions, whichever version an allocation runs. That
// orders the jobs strictly, so evictions cannot form a cycle.
func MayPreempt(priority, victim int) bool { return priority-victim >= PreemptionPriorityGap }

// PreemptionConfig selects the job types that may preempt. Jobs of any type can be preempted.
type PreemptionConfig struct {
	SystemSchedulerEnabled   bool
	SysBatchSchedulerEnabled bool
	BatchSchedulerEnabled    bool
	ServiceSchedulerEnabled  bool
}

// Allows reports whether jobs of the type may preempt.
func (c PreemptionConfig) Allows(jobType string) bool {
	switch jobType {
	case JobTypeSystem:
		return c.SystemSchedulerEnabled
	case JobTypeSysBatch:
		return c.SysBatchSchedulerEnabled
	case JobTypeBatch:
		return c.BatchSchedulerEnabled
	}
	return c.ServiceSchedulerEnabled
}

// Preemption lists the allocations whose resources a new allocation on the same node takes over. It
// starts after all of them have stopped. Values are immutable.
type Preemption struct {
	Victims []ID // evicted for it
	Awaited []ID // already stopping for another reason
}

// Includes reports whether the allocation is a victim or awaited. p can be nil.
func (p *Preemption) Includes(id ID) bool {
	return p != nil && (slices.Contains(p.Victims, id) || slices.Contains(p.Awaited, id))
}

// PreemptedAllocations returns the allocations that were evicted for this one. Do not modify the
// result.
func (a *Allocation) PreemptedAllocations() []ID {
	if a.Rare == nil || a.Rare.Preemption == nil {
		return nil
	}
	return a.Rare.Preemption.Victims
}
