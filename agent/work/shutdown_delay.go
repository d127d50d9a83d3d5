// This file computes the shutdown delay between deregistering a task's services and stopping it.

package work

import (
	"time"

	"github.com/cluster/cluster/cluster"
)

// deregisterDelay is the minimum shutdown delay after services are deregistered. It covers a few
// gossip rounds, the update on each node, and the connections still queued at a busy allocation.
const deregisterDelay = time.Second

// shutdownDelay returns how long the i-th task keeps running after its services are deregistered.
// It is at least deregisterDelay if other allocations take over the traffic. If none do, waiting
// would only lengthen the outage.
func (r allocRecord) shutdownDelay(i int, reason stopReason) time.Duration {
	group, delay := r.group(), r.spec(i).ShutdownDelay
	if reason == reasonStop {
		delay += group.ShutdownDelay
	}
	followed := !r.Alloc.Details().NextAllocation.IsZero() && group.NoOverlapReason() == "" // its replacement is already there
	if reason != reasonSibling && (r.hasServices() || group.HasAliases()) && (group.Count > 1 || followed || group.Update != nil && group.Update.Canary > 0 || r.Alloc.Job.Type == cluster.JobTypeSystem) {
		delay = max(delay, deregisterDelay)
	}
	if r.Alloc.DesiredStatus == cluster.DesiredEvict {
		return min(delay, cluster.MaxEvictionDelay)
	}
	return delay
}

func (r allocRecord) hasServices() bool {
	group := r.group()
	n := len(group.Services)
	for i := range group.Tasks {
		n += len(group.Tasks[i].Services)
	}
	return n > 0
}
