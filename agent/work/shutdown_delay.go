package work

import (
	"time"

	"github.com/cluster/cluster/cluster"
)

// deregisterDelay is until all nodes have heard that an instance leaves, and send it nobody any more, and it has taken who came last: some rounds of gossip, what each
// node has to do then, and the queue of an instance that has much to do.
const deregisterDelay = time.Second

// shutdownDelay is how long the i-th task goes on after its services have left the names. Where others take over what it would have been asked, that is at
// least until everybody knows; where there are none, waiting would only make the pause longer.
func (r allocRecord) shutdownDelay(i int, reason stopReason) time.Duration {
	group, delay := r.group(), r.spec(i).ShutdownDelay
	if reason == reasonStop {
		delay += group.ShutdownDelay
	}
	followed := !r.Alloc.Details().NextAllocation.IsZero() && group.Overlap() == "" // it goes because the next one is there
	if reason != reasonSibling && r.hasServices() && (group.Count > 1 || followed || group.Update != nil && group.Update.Canary > 0 || r.Alloc.Job.Type == cluster.JobTypeSystem) {
		delay = max(delay, deregisterDelay)
	}
	return delay
}

// hasServices reports whether the allocation has services.
func (r allocRecord) hasServices() bool {
	group := r.group()
	n := len(group.Services)
	for i := range group.Tasks {
		n += len(group.Tasks[i].Services)
	}
	return n > 0
}
