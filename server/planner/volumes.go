// This file detects conflicts between jobs over single-writer volumes.

package planner

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// volumesAndClaims returns the volumes that a job may use and its claims, or nothing if job is nil.
func volumesAndClaims(snapshot *state.Snapshot, job *cluster.Job) ([]*cluster.Volume, []*cluster.VolumeClaim) {
	if job == nil {
		return nil, nil
	}
	return slices.Collect(snapshot.Volumes(job.Namespace)), slices.Collect(snapshot.ClaimsOfJob(job))
}

// volumeHolder returns scheduler.Input.VolumeHolder for the job, taking in-flight plans into
// account.
func (o *planOverlay) volumeHolder(snapshot *state.Snapshot, job cluster.JobKey) func(cluster.ID, string, bool) string {
	return func(node cluster.ID, volume string, exclusive bool) string {
		o.mu.Lock()
		defer o.mu.Unlock()
		return o.holderLocked(snapshot, job, node, volume, exclusive)
	}
}

func (o *planOverlay) holderLocked(snapshot *state.Snapshot, job cluster.JobKey, node cluster.ID, volume string, exclusive bool) string {
	n := snapshot.Node(node)
	if n == nil {
		return ""
	}
	_, configured := n.HostVolume(volume) // host volumes are shared by all namespaces
	conflicts := func(other cluster.JobKey, g *cluster.TaskGroup, index int32) bool {
		if g == nil || other == job || !configured && other.Namespace != job.Namespace {
			return false
		}
		writes, single := g.WritesTo(volume, int(index))
		return writes && (exclusive || single)
	}
	for a := range snapshot.AllocsByNode(node) {
		if a.Occupies() && conflicts(a.Job.Key(), a.Group(), a.Index) {
			return cluster.AllocationName(a.JobID(), a.TaskGroup, int(a.Index))
		}
	}
	for _, plan := range o.plans {
		other := snapshot.Job(plan.Namespace, plan.JobID)
		if other == nil || !isInFlight(snapshot, plan) {
			continue
		}
		for i := range plan.Places {
			if place := &plan.Places[i]; place.NodeID == node && conflicts(other.Key(), other.Group(place.TaskGroup), place.Index) {
				return cluster.AllocationName(plan.JobID, place.TaskGroup, int(place.Index))
			}
		}
	}
	return ""
}

// hasVolumeConflict reports whether the placement would write to a volume that another job has
// acquired since planning, while either needs exclusive access. The caller must hold o.mu.
func (o *planOverlay) hasVolumeConflict(snapshot *state.Snapshot, job *cluster.Job, place *cluster.Placement) bool {
	g := job.Group(place.TaskGroup)
	if g == nil {
		return false
	}
	for _, r := range g.Volumes {
		volume := r.SourceFor(int(place.Index))
		exclusive := r.Exclusive() || slices.ContainsFunc(slices.Collect(snapshot.Volumes(job.Namespace)), func(v *cluster.Volume) bool { return v.Name == volume && v.Exclusive() })
		if !r.ReadOnly && o.holderLocked(snapshot, job.Key(), place.NodeID, volume, exclusive) != "" {
			return true
		}
	}
	return false
}
