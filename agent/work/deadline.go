// This file fails the allocations of a batch group at its deadline.

package work

import (
	"fmt"
	"math"

	"github.com/cluster/cluster/cluster"
)

// applyDeadline stops an unfinished allocation at its group's deadline, and returns when that is due
// (0: never). It counts the remaining time from the allocation's arrival, so the node's clock need not
// agree with the servers'.
func (r allocRecord) applyDeadline(now int64) (allocRecord, int64) {
	at := r.Alloc.Job.GroupDeadline(r.group())
	if at == 0 || r.Exceeded || r.Status.Terminal() || r.Alloc.ServerTerminal() {
		return r, 0
	}
	if r.Received != 0 {
		at = r.Received + min(at-r.Alloc.CreateTime, math.MaxInt64-r.Received)
	}
	if at > now {
		return r, at
	}
	r.Exceeded, r.PastDeadline = true, true
	for i := range r.Tasks {
		if r.Tasks[i].State != cluster.TaskDead {
			r = r.withEvent(i, cluster.EventNotRestarting, r.deadlineMessage(), now)
		}
	}
	return r, 0
}

func (r allocRecord) deadlineMessage() string {
	return fmt.Sprintf("The group exceeded its deadline of %s", r.group().Deadline)
}
