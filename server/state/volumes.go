// This file stores volumes and the claims that bind allocations to them.

package state

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// UpsertVolume creates or updates a volume. It fails with CodeConflict if the stored volume has
// changed since the proposer read it, and with CodeRejected if the node has another volume with
// that name in the namespace. Of a replicated or shared volume, it neither compares nor changes what
// [SwapVolumes] maintains.
type UpsertVolume struct {
	At        int64
	RequestID string
	Volume    *cluster.Volume
	Seen      uint64 // the expected ModifyIndex of the stored volume; 0 if it must not exist
}

// DeleteVolume deletes a volume and its claims. It fails with CodeRejected while a non-terminal
// allocation may use the volume.
type DeleteVolume struct {
	At        int64
	RequestID string
	ID        cluster.ID
}

// DeleteVolumeClaim deletes a claim, so that the next allocation can start on any volume.
type DeleteVolumeClaim struct {
	At        int64
	RequestID string
	ID        cluster.ID
}

func (v *UpsertVolume) kind() Kind           { return KindUpsertVolume }
func (dv *DeleteVolume) kind() Kind          { return KindDeleteVolume }
func (c *DeleteVolumeClaim) kind() Kind      { return KindDeleteVolumeClaim }
func (v *UpsertVolume) at() int64            { return v.At }
func (dv *DeleteVolume) at() int64           { return dv.At }
func (c *DeleteVolumeClaim) at() int64       { return c.At }
func (v *UpsertVolume) request() string      { return v.RequestID }
func (dv *DeleteVolume) request() string     { return dv.RequestID }
func (c *DeleteVolumeClaim) request() string { return c.RequestID }

func (v *UpsertVolume) apply(w *writer) (Result, error) {
	next, seen := *v.Volume, v.Seen
	if old, exists := w.volumes.Get(next.ID); exists && isManaged(old) && seen >= old.SettingsIndex {
		keepManagedFields(&next, old)
		next.SettingsIndex, seen = w.index, max(seen, old.ModifyIndex)
	}
	if err := w.checkVolumeWrite(&next, seen); err != nil {
		return Result{}, err
	}
	next.ModifyTime = w.at
	w.putVolume(&next)
	w.recordChange(Change{Object: &next})
	return Result{}, nil
}

// checkVolumeWrite returns an error unless next can replace the volume whose ModifyIndex is seen.
func (w *writer) checkVolumeWrite(next *cluster.Volume, seen uint64) error {
	old, exists := w.volumes.Get(next.ID)
	if exists != (seen != 0) || exists && old.ModifyIndex != seen {
		return cluster.Errorf(cluster.CodeConflict, "write volume %q: it was modified concurrently", next.Name)
	}
	if _, known := w.namespaces.Get(next.Namespace); !known {
		return cluster.Errorf(cluster.CodeRejected, "write volume %q: namespace %q does not exist", next.Name, next.Namespace)
	}
	switch other := w.conflictingVolume(next); {
	case other == nil:
		return nil
	case shareMinor(next, other):
		return cluster.Errorf(cluster.CodeRejected, "write volume %q: volume %s has the same DRBD device number", next.Name, other.ID.Short())
	case other.NodeID != next.NodeID, other.Share != nil, next.Share != nil:
		return cluster.Errorf(cluster.CodeRejected, "write volume %q: volume %s has that name, and the name of a replicated "+
			"or shared volume must be unique in its namespace: delete one of them, or choose another name", next.Name, other.ID.Short())
	default:
		return cluster.Errorf(cluster.CodeRejected, "write volume %q: its node already has a volume with that name, %s", next.Name, other.ID.Short())
	}
}

// putVolume stores the volume, and sets its indexes and CreateTime.
func (w *writer) putVolume(next *cluster.Volume) {
	next.CreateIndex, next.CreateTime, next.ModifyIndex = w.index, w.at, w.index
	if old, exists := w.volumes.Get(next.ID); exists {
		next.CreateIndex, next.CreateTime = old.CreateIndex, old.CreateTime
	}
	w.volumes.Set(next.ID, next)
	w.markChanged(Volumes)
	w.touched.add(VolumeKey(next.ID))
}

func (dv *DeleteVolume) apply(w *writer) (Result, error) {
	v, exists := w.volumes.Get(dv.ID)
	if !exists {
		return Result{}, cluster.Errorf(cluster.CodeNotFound, "volume not found")
	}
	for a := range w.usersOf(v) {
		return Result{}, cluster.Errorf(cluster.CodeRejected, "delete volume %q: allocation %s of job %q uses it: stop the job first", v.Name, a.ID.Short(), a.JobID())
	}
	w.volumes.Delete(dv.ID)
	w.dropClaims(func(claim *cluster.VolumeClaim) bool { return claim.VolumeID == dv.ID })
	w.markRemoved(Volumes)
	w.touched.add(VolumeKey(dv.ID))
	w.recordChange(Change{Object: v, Gone: true})
	return Result{}, nil
}

func (c *DeleteVolumeClaim) apply(w *writer) (Result, error) {
	if !w.dropClaims(func(claim *cluster.VolumeClaim) bool { return claim.ID == c.ID }) {
		return Result{}, cluster.Errorf(cluster.CodeNotFound, "claim not found")
	}
	return Result{}, nil
}

// claimKey identifies a claim by allocation name (job, group and index) and volume name.
type claimKey struct {
	job    cluster.JobKey
	group  string
	index  int32
	volume string
}

func (k claimKey) compare(other claimKey) int {
	return cmp.Or(compareJobKeys(k.job, other.job), strings.Compare(k.group, other.group), cmp.Compare(k.index, other.index), strings.Compare(k.volume, other.volume))
}

func claimKeyOf(c *cluster.VolumeClaim) claimKey {
	return claimKey{cluster.JobKey{Namespace: c.Namespace, ID: c.JobID}, c.TaskGroupName, c.Index, c.VolumeName}
}

// hasClaims reports whether the plan binds an allocation to a volume.
func (c *CommitPlan) hasClaims() bool {
	return slices.ContainsFunc(c.Plan.Places, func(p cluster.Placement) bool { return len(p.Claims) > 0 })
}

// hasClaimedVolumes reports whether the placement's node has the claimed volumes, which may have
// been moved or deleted since planning.
func (w *writer) hasClaimedVolumes(place *cluster.Placement) bool {
	for _, id := range place.Claims {
		if v, exists := w.volumes.Get(id); !id.IsZero() && (!exists || v.State != cluster.VolumeReady || v.NodeID != place.NodeID) {
			return false
		}
	}
	return true
}

// bindClaims stores the claims of the placement at the given position of the plan.
func (w *writer) bindClaims(c *CommitPlan, position uint32, job *cluster.Job) {
	place := &c.Plan.Places[position]
	for i, name := range slices.Sorted(maps.Keys(place.Claims)) {
		next := &cluster.VolumeClaim{
			ID:        cluster.IDFrom(c.Seed, uint32(len(c.Plan.Places)*(i+1))+position),
			Namespace: job.Namespace, JobID: job.Claimant(), TaskGroupName: place.TaskGroup, Index: place.Index,
			VolumeName: name, VolumeID: place.Claims[name], CreateIndex: w.index, ModifyIndex: w.index,
		}
		if next.VolumeID.IsZero() {
			next.NodeID = place.NodeID
		}
		if old, exists := w.claims.Get(claimKeyOf(next)); exists {
			if old.VolumeID == next.VolumeID && old.NodeID == next.NodeID {
				continue
			}
			next.ID, next.CreateIndex = old.ID, old.CreateIndex
		}
		w.claims.Set(claimKeyOf(next), next)
		w.markChanged(Volumes)
	}
}

// dropClaims deletes the matching claims, and reports whether there were any.
func (w *writer) dropClaims(which func(*cluster.VolumeClaim) bool) bool {
	var gone []claimKey
	for key, claim := range w.claims.All() {
		if which(claim) {
			gone = append(gone, key)
		}
	}
	for _, key := range gone {
		w.claims.Delete(key)
		w.markRemoved(Volumes)
	}
	return len(gone) > 0
}

// hasActiveAllocs reports whether any allocation of the job may be running.
func (w *writer) hasActiveAllocs(entry *jobEntry) bool {
	return slices.ContainsFunc(entry.slots, func(slot uint32) bool { return w.allocs.at(slot).Occupies() })
}

func (w *writer) dropClaimsOf(namespace, job string) {
	w.dropClaims(func(claim *cluster.VolumeClaim) bool { return claim.Namespace == namespace && claim.JobID == job })
}

// carryOverVolumes copies the volumes and claims of the current state into a restored one, because
// a restore does not roll back the nodes' disks. Volumes that only the restored state has are kept
// unless they conflict.
func (w *writer) carryOverVolumes(from *writer) {
	w.distrustReplicas()
	for id, v := range from.volumes.All() {
		if ns, exists := from.namespaces.Get(v.Namespace); exists {
			if _, known := w.namespaces.Get(v.Namespace); !known {
				w.namespaces.Set(v.Namespace, ns)
				w.markChanged(Namespaces)
			}
		}
		for other := w.conflictingVolume(v); other != nil; other = w.conflictingVolume(v) {
			w.volumes.Delete(other.ID)
		}
		w.volumes.Set(id, v)
		w.markChanged(Volumes)
	}
	for key, claim := range from.claims.All() {
		w.claims.Set(key, claim)
		w.markChanged(Volumes)
	}
}

// conflictingVolume returns another volume whose name or DRBD device number clashes, or nil.
func (d *stateData) conflictingVolume(v *cluster.Volume) *cluster.Volume {
	for other := range d.volumes.Values() {
		if other.ID != v.ID && (namesClash(v, other) || shareMinor(v, other)) {
			return other
		}
	}
	return nil
}

// volumesOf iterates over the volumes of a namespace (or cluster.AllNamespaces).
func (d *stateData) volumesOf(namespace string) iter.Seq[*cluster.Volume] {
	return func(yield func(*cluster.Volume) bool) {
		for v := range d.volumes.Values() {
			if (namespace == cluster.AllNamespaces || v.Namespace == namespace) && !yield(v) {
				return
			}
		}
	}
}

// usersOf iterates over the non-terminal allocations that may use the volume.
func (d *stateData) usersOf(v *cluster.Volume) iter.Seq[*cluster.Allocation] {
	return func(yield func(*cluster.Allocation) bool) {
		if v.Share == nil {
			if number, exists := d.nodeNumbers.Get(v.NodeID); exists {
				d.usersOnNode(number, v, yield)
			}
			return
		}
		for _, number := range d.nodeNumbers.All() {
			if !d.usersOnNode(number, v, yield) {
				return
			}
		}
	}
}

// usersOnNode yields the volume's users on one node, and reports whether to continue.
func (d *stateData) usersOnNode(number uint32, v *cluster.Volume, yield func(*cluster.Allocation) bool) bool {
	entry := d.nodes.At(number)
	if entry.node != nil {
		if _, configured := entry.node.HostVolume(v.Name); configured { // a host volume from the node's configuration takes precedence
			return true
		}
	}
	for _, slot := range entry.slots {
		if a := d.allocs.at(slot); a.Occupies() && a.Uses(v) && !yield(a) {
			return false
		}
	}
	return true
}

// Volume returns a created or registered volume, or nil.
func (sn *Snapshot) Volume(id cluster.ID) *cluster.Volume {
	v, _ := sn.volumes.Get(id)
	return v
}

// Volumes iterates over the created and registered volumes of a namespace (or
// cluster.AllNamespaces), by ID.
func (sn *Snapshot) Volumes(namespace string) iter.Seq[*cluster.Volume] {
	return sn.volumesOf(namespace)
}

// VolumeUsers iterates over the non-terminal allocations that may use the volume.
func (sn *Snapshot) VolumeUsers(v *cluster.Volume) iter.Seq[*cluster.Allocation] {
	return sn.usersOf(v)
}

// VolumeClaims iterates over the volume claims by namespace, job, group and allocation index.
func (sn *Snapshot) VolumeClaims() iter.Seq[*cluster.VolumeClaim] { return sn.claims.Values() }

// ClaimsOfJob iterates over a job's volume claims.
func (sn *Snapshot) ClaimsOfJob(job *cluster.Job) iter.Seq[*cluster.VolumeClaim] {
	return func(yield func(*cluster.VolumeClaim) bool) {
		of := cluster.JobKey{Namespace: job.Namespace, ID: job.Claimant()}
		for key, claim := range sn.claims.From(claimKey{job: of}) {
			if key.job != of || !yield(claim) {
				return
			}
		}
	}
}

func (v *UpsertVolume) encode(e *codec.Encoder) {
	e.Bytes(v.RequestID)
	encodeVolume(e, v.Volume)
	e.Uint(v.Seen)
}

func (v *UpsertVolume) decode(d *codec.Decoder) {
	v.At = d.Base
	v.RequestID = string(d.Bytes())
	v.Volume = new(cluster.Volume)
	d.JSON(v.Volume)
	v.Seen = d.Uint()
}

func (dv *DeleteVolume) encode(e *codec.Encoder) {
	e.Bytes(dv.RequestID)
	e.RawID(dv.ID)
}

func (dv *DeleteVolume) decode(d *codec.Decoder) {
	dv.At = d.Base
	dv.RequestID = string(d.Bytes())
	dv.ID = d.RawID()
}

func (c *DeleteVolumeClaim) encode(e *codec.Encoder) {
	e.Bytes(c.RequestID)
	e.RawID(c.ID)
}

func (c *DeleteVolumeClaim) decode(d *codec.Decoder) {
	c.At = d.Base
	c.RequestID = string(d.Bytes())
	c.ID = d.RawID()
}

func (sn *Snapshot) saveVolumes(s *saver) {
	for v := range sn.volumes.Values() {
		s.item(0).JSON(v)
	}
}

func (l *loader) loadVolume(d *codec.Decoder) {
	v := new(cluster.Volume)
	d.JSON(v)
	l.w.volumes.Set(v.ID, v)
}

func (sn *Snapshot) saveClaims(s *saver) {
	for claim := range sn.claims.Values() {
		s.item(0).JSON(claim)
	}
}

func (l *loader) loadClaim(d *codec.Decoder) {
	claim := new(cluster.VolumeClaim)
	d.JSON(claim)
	l.w.claims.Set(claimKeyOf(claim), claim)
}
