// This file derives the status of volumes and claims that is reported but not stored.

package volumes

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// Reported is the volume as the API reports it: unavailable while its node is lost. That state
// is never stored, so the volume is ready again as soon as the node is.
func Reported(sn *state.Snapshot, v *cluster.Volume) (shown *cluster.Volume, nodeLost bool) {
	if v.Replication != nil {
		v = replicas.Load(sn, v)
	}
	if !v.Lost(sn.Node(v.Holder())) {
		return v, false
	}
	unavailable := *v
	unavailable.State = cluster.VolumeUnavailable
	return &unavailable, true
}

// ClaimWithHolder returns a copy of the claim with the ID of the newest allocation that holds it.
func ClaimWithHolder(sn *state.Snapshot, c *cluster.VolumeClaim) *cluster.VolumeClaim {
	next, newest := *c, uint64(0)
	for a := range sn.AllocsByJob(c.Namespace, c.JobID) {
		if a.TaskGroup == c.TaskGroupName && a.Index == c.Index && a.CreateIndex > newest {
			next.AllocID, newest = a.ID, a.CreateIndex
		}
	}
	return &next
}
