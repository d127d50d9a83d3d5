// This file explains preempted allocations in a job's diagnosis.

package cluster

import (
	"cmp"
	"fmt"
	"slices"
)

// maxPreemptionDetails limits the preempted allocations that a cause lists.
const maxPreemptionDetails = 5

// explainPreemptions names preemption as the cause where evicted allocations wait for capacity, and
// adds notes about recent preemptions that have no effect anymore.
func (di *DiagnosisInput) explainPreemptions(d *Diagnosis) {
	waiting := map[string][]*Allocation{}
	var replaced []*Allocation
	victims, since := 0, di.Now.Add(-noteRetention).UnixNano()
	for _, a := range di.Allocs {
		if a.Rare == nil || a.Job.CreateIndex != di.Job.CreateIndex {
			continue
		}
		if a.CreateTime > since {
			victims += len(a.PreemptedAllocations())
		}
		switch g := di.Job.Group(a.TaskGroup); {
		case a.DesiredStatus != DesiredEvict || g == nil:
		case a.Rare.NextAllocation.IsZero() && int(a.Index) < g.Count:
			waiting[g.Name] = append(waiting[g.Name], a)
		case a.ModifyTime > since:
			replaced = append(replaced, a)
		}
	}
	for i := range d.Causes {
		if c := &d.Causes[i]; (c.Code == CauseNoRoom || c.Code == CausePortTaken) && c.AllocID.IsZero() && len(waiting[c.TaskGroup]) > 0 {
			di.blamePreemption(c, waiting[c.TaskGroup])
		}
	}
	if len(replaced) > 0 {
		last := slices.MaxFunc(replaced, compareEvictions)
		d.Notes = append(d.Notes, fmt.Sprintf("%s preempted, most recently by %s", pluralize(len(replaced), "earlier allocation was", "earlier allocations were"), di.describePreemptor(last)))
	}
	if victims > 0 {
		d.Notes = append(d.Notes, fmt.Sprintf("it preempted %s of lower priority in the last 24 hours", pluralize(victims, "allocation", "allocations")))
	}
}

// compareEvictions orders evicted allocations by time, oldest first.
func compareEvictions(a, b *Allocation) int {
	return cmp.Or(cmp.Compare(a.AllocModifyIndex, b.AllocModifyIndex), cmp.Compare(b.Index, a.Index))
}

// blamePreemption rewrites a placement failure to start with the allocations that were evicted.
func (di *DiagnosisInput) blamePreemption(c *Cause, evicted []*Allocation) {
	slices.SortFunc(evicted, func(a, b *Allocation) int { return compareEvictions(b, a) })
	var details []string
	for _, a := range evicted[:min(len(evicted), maxPreemptionDetails)] {
		details = append(details, fmt.Sprintf("allocation %s on node %s was preempted by %s", a.Name(), a.NodeName, di.describePreemptor(a)))
	}
	if more := len(evicted) - len(details); more > 0 {
		details = append(details, fmt.Sprintf("and %d more", more))
	}
	c.Code, c.Details = CausePreempted, slices.Concat(details, []string{"a replacement cannot be placed yet: " + c.Text}, c.Details)
	c.Text = fmt.Sprintf("group %q lost %s to preemption by a job with a higher priority", c.TaskGroup, pluralize(len(evicted), "allocation", "allocations"))
	fixedPriority := fmt.Sprintf("it is rescheduled automatically once there is capacity; to protect it, add a node, or lower the other job's priority to %d",
		di.Job.Priority+PreemptionPriorityGap-1)
	c.Remedies = append(slices.Clip(c.Remedies), Remedy{Text: di.advice(fmt.Sprintf("it is rescheduled automatically once there is capacity; to protect it, raise its priority (now %d) to within %d of the other job's", di.Job.Priority, PreemptionPriorityGap-1),
		fixedPriority, fixedPriority)})
}

// describePreemptor names the allocation that took the evicted one's place, with its job if the
// caller may know that.
func (di *DiagnosisInput) describePreemptor(evicted *Allocation) string {
	id := evicted.Details().PreemptedBy
	if di.Preemptor != nil {
		if by := di.Preemptor(id); by != nil {
			where := ""
			if by.Namespace() != di.Job.Namespace {
				where = fmt.Sprintf(" in namespace %q", by.Namespace())
			}
			return fmt.Sprintf("allocation %s of job %q%s (priority %d)", id.Short(), by.JobID(), where, by.Job.Priority)
		}
	}
	return "allocation " + id.Short()
}
