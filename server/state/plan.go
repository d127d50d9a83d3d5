// This file applies and encodes the scheduler's plans.

package state

import (
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// CommitPlan applies a plan. Nothing is applied if its job or evaluation has changed since it was
// planned. A placement is dropped if its node is not ready or has changed, together with the stop
// of the allocation that it replaces (unless that is lost). If any placement is dropped, the plan's
// evaluation stays unchanged and its blocked evaluations are not stored, so that the leader plans
// again; see PlanResult. A placement's victims are evicted only if it is applied.
type CommitPlan struct {
	At   int64
	Seed [16]byte     // random for each command; allocation IDs derive from it and the index in Places
	Plan cluster.Plan // without Eval.ID, the plan belongs to no evaluation

	hasGrants bool // set during decoding if the placements' grants follow
}

// PlanResult is the outcome of a CommitPlan.
type PlanResult struct {
	Stale   string // why nothing was applied, or ""
	Placed  int
	Dropped []int // ascending indexes in Places that were not applied; the evaluation must be planned again
}

// IsComplete reports whether the entire plan was applied.
func (r PlanResult) IsComplete() bool { return r.Stale == "" && len(r.Dropped) == 0 }

// kind returns KindCommitGrants for a plan with task grants, KindCommitRoles for one with allocation
// roles, and KindCommitPreemptions for one that preempts. Older servers would drop each of them.
func (c *CommitPlan) kind() Kind {
	if c.hasPreemptions() {
		return KindCommitPreemptions
	}
	if c.hasRoles() {
		return KindCommitRoles
	}
	if slices.ContainsFunc(c.Plan.Places, func(p cluster.Placement) bool { return len(p.Grants) > 0 }) {
		return KindCommitGrants
	}
	return KindCommitPlan
}

func (c *CommitPlan) at() int64       { return c.At }
func (c *CommitPlan) request() string { return "" }

func (c *CommitPlan) apply(w *writer) (Result, error) {
	p := &c.Plan
	job := w.job(p.Namespace, p.JobID)
	if stale := w.staleReason(p, job); stale != "" {
		return Result{Plan: PlanResult{Stale: stale}}, nil
	}
	dropped, unreplaced := w.findDroppedPlacements(p, job.newest())
	preempts := c.hasPreemptions()
	if preempts {
		dropped, unreplaced = w.dropInvalidPreemptions(p, job.job.Priority, dropped, unreplaced)
	}
	w.putDeployments(p.Deployments)
	for i := range p.Stops {
		if s := &p.Stops[i]; s.Lost || !slices.Contains(unreplaced, s.ID) {
			w.stopAlloc(s)
		}
	}
	w.updateInPlace(p, job.newest())
	for _, id := range p.Unknown {
		w.markAllocUnknown(id)
	}
	for _, wait := range p.Waits {
		w.setFollowupEval(wait)
	}
	w.createAllocs(c, job.newest(), dropped)
	if preempts {
		w.evaluatePreemptedJobs(c)
	}
	for i := range p.Evals {
		if len(dropped) == 0 || p.Evals[i].Status != cluster.EvalBlocked {
			w.putEval(&p.Evals[i])
		}
	}
	if len(dropped) == 0 && !p.Eval.ID.IsZero() {
		w.putEval(&p.Eval)
	}
	return Result{Plan: PlanResult{Placed: len(p.Places) - len(dropped), Dropped: dropped}}, nil
}

// staleReason returns why no part of a plan can be applied, or "".
func (w *writer) staleReason(p *cluster.Plan, job *jobEntry) string {
	if !p.Eval.ID.IsZero() {
		eval, ok := w.evals.Get(p.Eval.ID)
		if !ok {
			return fmt.Sprintf("evaluation %s not found", p.Eval.ID)
		}
		if eval.Done() {
			return fmt.Sprintf("evaluation %s is %s", p.Eval.ID, eval.Status)
		}
	}
	switch {
	case job == nil || job.job == nil:
		if p.CreateIndex != 0 || len(p.Places) > 0 || len(p.Updates) > 0 {
			return fmt.Sprintf("job %q was purged", p.JobID)
		}
	case job.job.CreateIndex != p.CreateIndex || job.job.Version != p.Version:
		return fmt.Sprintf("job %q is now at version %d (create index %d)", p.JobID, job.job.Version, job.job.CreateIndex)
	}
	return ""
}

// findDroppedPlacements returns the indexes of the placements that cannot be applied, and the
// allocations that they would have replaced.
func (w *writer) findDroppedPlacements(p *cluster.Plan, v *jobVersionEntry) (dropped []int, unreplaced []cluster.ID) {
	for i := range p.Places {
		place := &p.Places[i]
		node := w.node(place.NodeID)
		if node != nil && node.Ready() && node.ModifyIndex <= p.SnapshotIndex && w.specFor(place, v).Group(place.TaskGroup) != nil && w.hasClaimedVolumes(place) {
			continue
		}
		dropped = append(dropped, i)
		if !place.Previous.IsZero() {
			unreplaced = append(unreplaced, place.Previous)
		}
	}
	return dropped, unreplaced
}

// specFor returns the job version that a placement runs.
func (w *writer) specFor(place *cluster.Placement, v *jobVersionEntry) *cluster.Job {
	model := place.Like
	if place.KeepVersion {
		model = place.Previous
	}
	if !model.IsZero() {
		if other := w.alloc(model); other != nil && other.Job.Key() == v.spec.Key() {
			return other.Job
		}
	}
	return v.spec
}

// createAllocs creates the plan's new allocations, except the dropped ones.
func (w *writer) createAllocs(c *CommitPlan, v *jobVersionEntry, dropped []int) {
	for i := range c.Plan.Places {
		if len(dropped) > 0 && dropped[0] == i {
			dropped = dropped[1:]
			continue
		}
		place := &c.Plan.Places[i]
		spec := w.specFor(place, v)
		a := &cluster.Allocation{
			ID:           w.allocs.embedSlot(cluster.IDFrom(c.Seed, uint32(i)), w.nextSlot()),
			EvalID:       c.Plan.Eval.ID,
			NodeID:       place.NodeID,
			DeploymentID: place.DeploymentID,
			Job:          spec,
			NodeName:     w.node(place.NodeID).Name,
			TaskGroup:    spec.Group(place.TaskGroup).Name,
			Ports:        place.Ports,
			CreateIndex:  w.index, ModifyIndex: w.index, AllocModifyIndex: w.index,
			CreateTime: w.at, ModifyTime: w.at,
			Index: place.Index,
			Role:  place.Role,
		}
		if !place.Previous.IsZero() || len(place.Reschedules) > 0 || len(place.Grants) > 0 || place.Preemption != nil {
			a.Rare = &cluster.AllocationExtra{PreviousAllocation: place.Previous, Reschedules: place.Reschedules, Grants: place.Grants}
		}
		if place.Preemption != nil {
			a.Rare.Preemption = w.evictFor(a.ID, place.Preemption)
		}
		w.insertAlloc(a)
		w.bindClaims(c, uint32(i), spec)
		if old := w.alloc(place.Previous); old != nil && !place.Previous.IsZero() {
			next := old.WithDetails(func(r *cluster.AllocationExtra) { r.NextAllocation = a.ID })
			next.ModifyIndex, next.ModifyTime = w.index, w.at
			w.replaceAlloc(old, next)
		}
	}
}

// updateInPlace gives allocations the plan's version of the job.
func (w *writer) updateInPlace(p *cluster.Plan, v *jobVersionEntry) {
	for _, u := range p.Updates {
		old := w.alloc(u.ID)
		if old == nil || old.Terminal() || v.spec.Group(old.TaskGroup) == nil || old.Job.Key() != v.spec.Key() {
			continue
		}
		next := *old
		next.Job = v.spec
		next.TaskGroup = v.spec.Group(old.TaskGroup).Name
		if !sameServices(old.Group(), next.Group()) {
			next.Passing = 0 // until the node has checked the new services
		}
		if old.Details().Deregistered != 0 && old.Job != next.Job {
			next.Rare = old.WithDetails(func(r *cluster.AllocationExtra) { r.Deregistered = 0 }).Rare
		}
		if u.Settled {
			next.Role = cluster.RoleOrdinary
		}
		if !u.DeploymentID.IsZero() {
			next.DeploymentID, next.Health, next.HealthTime = u.DeploymentID, cluster.HealthUnknown, 0
		}
		w.replaceAllocAndNotify(old, &next)
	}
}

func sameServices(a, b *cluster.TaskGroup) bool {
	return slices.EqualFunc(a.AllServices(), b.AllServices(), func(x, y *cluster.Service) bool { return x.Name == y.Name })
}

// setFollowupEval records on an allocation the evaluation that will replace it.
func (w *writer) setFollowupEval(wait cluster.Wait) {
	old := w.alloc(wait.ID)
	if old == nil || old.Details().FollowupEvalID == wait.FollowupEvalID {
		return
	}
	next := old.WithDetails(func(r *cluster.AllocationExtra) { r.FollowupEvalID = wait.FollowupEvalID })
	next.ModifyIndex, next.ModifyTime = w.index, w.at
	w.replaceAlloc(old, next)
}

func (c *CommitPlan) encode(e *codec.Encoder) {
	p := &c.Plan
	e.RawID(c.Seed)
	e.String(p.Namespace)
	e.String(p.JobID)
	e.Uint(p.CreateIndex)
	e.Uint(p.Version)
	e.Uint(p.SnapshotIndex)
	encodeEval(e, &p.Eval)
	encodeStops(e, p.Stops)
	codec.EncodeSlice(e, p.Places, func(v *cluster.Placement) { encodePlacement(e, v) })
	codec.EncodeSlice(e, p.Updates, func(u *cluster.Update) {
		e.RawID(u.ID)
		e.ID(u.DeploymentID)
		if c.version() >= 4 {
			e.Bool(u.Settled)
		}
	})
	codec.EncodeSlice(e, p.Waits, func(w *cluster.Wait) {
		e.RawID(w.ID)
		e.ID(w.FollowupEvalID)
	})
	codec.EncodeSlice(e, p.Deployments, func(v *cluster.Deployment) { encodeDeployment(e, v) })
	encodeEvals(e, p.Evals)
	if c.version() >= 2 {
		codec.EncodeIDs(e, p.Unknown)
	}
	if c.kind() != KindCommitPlan {
		for i := range p.Places {
			encodeGrants(e, p.Places[i].Grants)
		}
	}
}

// hasRoles reports whether the plan sets or clears an allocation's role, or places an allocation
// with the job version of another (Like).
func (c *CommitPlan) hasRoles() bool {
	return slices.ContainsFunc(c.Plan.Places, func(p cluster.Placement) bool { return p.Role != cluster.RoleOrdinary || !p.Like.IsZero() }) ||
		slices.ContainsFunc(c.Plan.Updates, func(u cluster.Update) bool { return u.Settled })
}

// version returns 2 for a plan that marks allocations unknown, which the first release does not
// support, 3 for one with volume claims, 4 for one with roles, and 5 for one that preempts.
func (c *CommitPlan) version() byte {
	if c.hasPreemptions() {
		return 5
	}
	if c.hasRoles() {
		return 4
	}
	if c.hasClaims() {
		return 3
	}
	if len(c.Plan.Unknown) > 0 {
		return 2
	}
	return 1
}

func (c *CommitPlan) decode(d *codec.Decoder) {
	p := &c.Plan
	c.At = d.Base
	c.Seed = d.RawID()
	p.Namespace = d.String()
	p.JobID = d.String()
	p.CreateIndex = d.Uint()
	p.Version = d.Uint()
	p.SnapshotIndex = d.Uint()
	decodeEval(d, &p.Eval)
	p.Stops = decodeStops(d)
	p.Places = codec.DecodeSlice(d, func(v *cluster.Placement) { decodePlacement(d, v) })
	p.Updates = codec.DecodeSlice(d, func(u *cluster.Update) {
		u.ID, u.DeploymentID = d.RawID(), d.ID()
		u.Settled = d.Version >= 4 && d.Bool()
	})
	p.Waits = codec.DecodeSlice(d, func(w *cluster.Wait) { w.ID, w.FollowupEvalID = d.RawID(), d.ID() })
	p.Deployments = codec.DecodeSlice(d, func(v *cluster.Deployment) { decodeDeployment(d, v) })
	p.Evals = decodeEvals(d)
	if d.Version >= 2 {
		p.Unknown = codec.DecodeIDs(d)
	}
	if c.hasGrants {
		for i := range p.Places {
			p.Places[i].Grants = decodeGrants(d)
		}
		c.hasGrants = false
	}
}

// Flags for the optional parts of an encoded placement.
const (
	placeKeepVersion = 1 << iota
	placePrevious
	placeReschedules
	placeClaims
	placeRole
	placeLike
	placePreemption
)

// encodePlacement omits Needs, which is derived from the group.
func encodePlacement(e *codec.Encoder, p *cluster.Placement) {
	flags := byte(0)
	if p.KeepVersion {
		flags |= placeKeepVersion
	}
	if !p.Previous.IsZero() {
		flags |= placePrevious
	}
	if len(p.Reschedules) > 0 {
		flags |= placeReschedules
	}
	if len(p.Claims) > 0 {
		flags |= placeClaims
	}
	if p.Role != cluster.RoleOrdinary {
		flags |= placeRole
	}
	if !p.Like.IsZero() {
		flags |= placeLike
	}
	if p.Preemption != nil {
		flags |= placePreemption
	}
	e.Byte(flags)
	e.ID(p.NodeID)
	e.String(p.TaskGroup)
	e.Int(int64(p.Index))
	encodePorts(e, p.Ports)
	e.ID(p.DeploymentID)
	if flags&placePrevious != 0 {
		e.RawID(p.Previous)
	}
	if flags&placeReschedules != 0 {
		encodeReschedules(e, p.Reschedules)
	}
	if flags&placeClaims != 0 {
		codec.EncodeMap(e, p.Claims, e.ID)
	}
	if flags&placeRole != 0 {
		e.Byte(byte(p.Role))
	}
	if flags&placeLike != 0 {
		e.RawID(p.Like)
	}
	if flags&placePreemption != 0 {
		encodePreemption(e, p.Preemption)
	}
}

func decodePlacement(d *codec.Decoder, p *cluster.Placement) {
	flags := d.Byte()
	p.KeepVersion = flags&placeKeepVersion != 0
	p.NodeID = d.ID()
	p.TaskGroup = d.String()
	p.Index = d.Int32()
	p.Ports = decodePorts(d)
	p.DeploymentID = d.ID()
	if flags&placePrevious != 0 {
		p.Previous = d.RawID()
	}
	if flags&placeReschedules != 0 {
		p.Reschedules = decodeReschedules(d)
	}
	if flags&placeClaims != 0 {
		p.Claims = codec.DecodeMap(d, d.ID)
	}
	if flags&placeRole != 0 {
		p.Role = decodeRole(d)
	}
	if flags&placeLike != 0 {
		p.Like = d.RawID()
	}
	if flags&placePreemption != 0 && d.Version >= 5 {
		p.Preemption = new(cluster.Preemption)
		decodePreemption(d, p.Preemption)
	}
}

func decodeRole(d *codec.Decoder) cluster.Role {
	role := cluster.Role(d.Byte())
	if role > cluster.RoleSystemCanary {
		d.Fail("unknown role %d", role)
	}
	return role
}
