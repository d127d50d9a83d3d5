// This file detects conflicts between jobs over single-writer volumes.

package planner

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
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
		named := slices.DeleteFunc(slices.Collect(snapshot.Volumes(job.Namespace)), func(v *cluster.Volume) bool { return v.Name != volume })
		if i := slices.IndexFunc(named, func(v *cluster.Volume) bool { return v.Share != nil }); i >= 0 {
			if o.hasWriterConflict(snapshot, job.Key(), named[i], named[i].WriteModeOf(g, int(place.Index)), place.NodeID) {
				return true
			}
			continue
		}
		exclusive := r.Exclusive() || slices.ContainsFunc(named, (*cluster.Volume).Exclusive)
		if !r.ReadOnly && o.holderLocked(snapshot, job.Key(), place.NodeID, volume, exclusive) != "" {
			return true
		}
	}
	return false
}

// sharedWriters returns scheduler.Input.SharedWriters for the job, taking in-flight plans into account.
func (o *planOverlay) sharedWriters(snapshot *state.Snapshot, job cluster.JobKey) func(*cluster.Volume) []scheduler.Writer {
	found := map[cluster.ID][]scheduler.Writer{}
	return func(v *cluster.Volume) []scheduler.Writer {
		o.mu.Lock()
		defer o.mu.Unlock()
		if _, known := found[v.ID]; !known {
			found[v.ID] = o.writersLocked(snapshot, job, v)
		}
		return found[v.ID]
	}
}

func (o *planOverlay) writersLocked(snapshot *state.Snapshot, job cluster.JobKey, v *cluster.Volume) (all []scheduler.Writer) {
	add := func(other cluster.JobKey, g *cluster.TaskGroup, index int32, node cluster.ID) {
		if g == nil || other == job || other.Namespace != v.Namespace {
			return
		}
		if mode := v.WriteModeOf(g, int(index)); mode != cluster.WritesNothing {
			all = append(all, scheduler.Writer{Name: cluster.AllocationName(other.ID, g.Name, int(index)), NodeID: node, Mode: mode})
		}
	}
	for a := range snapshot.VolumeUsers(v) {
		if !a.Terminal() {
			add(a.Job.Key(), a.Group(), a.Index, a.NodeID)
		}
	}
	for _, plan := range o.plans {
		if other := snapshot.Job(plan.Namespace, plan.JobID); other != nil && isInFlight(snapshot, plan) {
			for i := range plan.Places {
				add(other.Key(), other.Group(plan.Places[i].TaskGroup), plan.Places[i].Index, plan.Places[i].NodeID)
			}
		}
	}
	return all
}

// hasWriterConflict is hasVolumeConflict for a shared volume.
func (o *planOverlay) hasWriterConflict(snapshot *state.Snapshot, job cluster.JobKey, v *cluster.Volume, mode cluster.WriteMode, node cluster.ID) bool {
	return mode != cluster.WritesNothing && slices.ContainsFunc(o.writersLocked(snapshot, job, v), func(w scheduler.Writer) bool {
		n := snapshot.Node(w.NodeID)
		return w.Conflicts(mode, node, n != nil && n.DrainStrategy != nil)
	})
}
