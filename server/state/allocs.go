// This file applies and encodes changes of allocations: status reports, stops and derived counts.

package state

import (
	"reflect"
	"slices"

	"github.com/tidwall/btree"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// ReportAllocs stores allocation updates from clients, and the evaluations that the leader created
// for them.
type ReportAllocs struct {
	At      int64
	Updates []cluster.AllocUpdate
	Evals   []cluster.Evaluation

	decodeAs Kind // the kind being decoded; zero outside decoding
}

// StopAllocs stops allocations at a user's request.
type StopAllocs struct {
	At        int64
	RequestID string
	Stops     []cluster.Stop
	Evals     []cluster.Evaluation
}

// kind returns the oldest kind that can encode the whole report. KindReportNetworks adds the
// allocations' network status, and KindReportDeployments also the deployments that their health
// refers to.
func (a *ReportAllocs) kind() Kind {
	if slices.ContainsFunc(a.Updates, func(u cluster.AllocUpdate) bool { return !u.DeploymentID.IsZero() }) {
		return KindReportDeployments
	}
	if slices.ContainsFunc(a.Updates, func(u cluster.AllocUpdate) bool { return u.NetworkStatus != nil }) {
		return KindReportNetworks
	}
	return KindReportAllocs
}

func (a *StopAllocs) kind() Kind        { return KindStopAllocs }
func (a *ReportAllocs) at() int64       { return a.At }
func (a *StopAllocs) at() int64         { return a.At }
func (a *ReportAllocs) request() string { return "" }
func (a *StopAllocs) request() string   { return a.RequestID }

// alloc returns an allocation from the writer's working copy, or nil.
func (w *writer) alloc(id cluster.ID) *cluster.Allocation {
	return w.allocs.find(id)
}

// insertAlloc stores a new allocation and updates all derived data. Its slot must be free.
func (w *writer) insertAlloc(a *cluster.Allocation) {
	w.linkAlloc(a)
	w.recordChange(Change{Object: a})
	w.markChanged(Allocs)
	w.touched.allocs = append(w.touched.allocs, a.ID)
	w.touchNodeAllocs(w.nodeForWrite(a.NodeID))
	w.touchJob(w.jobOfAlloc(a), jobAllocs)
	if !a.DeploymentID.IsZero() {
		placed := cluster.DeploymentGroup{PlacedAllocs: 1}
		if a.Canary() {
			placed.PlacedCanaries = []cluster.ID{a.ID}
		}
		w.countDeployment(a.DeploymentID, a.TaskGroup, placed)
	}
}

// linkAlloc stores an allocation and updates the derived data that a saved snapshot does not
// contain.
func (w *writer) linkAlloc(a *cluster.Allocation) {
	slot := w.allocs.slotOf(a.ID)
	w.usedSlots.take(slot & w.allocs.mask)
	w.allocs.set(slot, a)
	node := w.nodeForWrite(a.NodeID)
	w.addSlot(&node.slots, slot)
	w.addUsage(node, a)
	job := w.jobOfAlloc(a)
	w.addSlot(&job.slots, slot)
	job.version(a.Job.CreateIndex, a.Job.Version).allocs++
	w.countAlloc(job, a, 1)
	w.registerServices(a)
}

// replaceAlloc replaces an allocation with a newer version of it.
func (w *writer) replaceAlloc(old, next *cluster.Allocation) {
	w.allocs.set(w.allocs.slotOf(next.ID), next)
	w.recordChange(Change{Object: next, Before: old})
	w.markChanged(Allocs)
	w.touched.allocs = append(w.touched.allocs, next.ID)
	if old.Occupies() != next.Occupies() || old.Job != next.Job {
		node := w.nodeForWrite(next.NodeID)
		w.removeUsage(node, old)
		w.addUsage(node, next)
		if old.Occupies() && !next.Occupies() {
			w.markChanged(Room)
		}
	}
	if next.AllocModifyIndex == w.index {
		w.touchNodeAllocs(w.nodeForWrite(next.NodeID))
	}
	job := w.jobOfAlloc(next)
	w.touchJob(job, jobAllocs)
	if job.job == nil && old.Occupies() && !w.hasActiveAllocs(job) { // the last allocation of a purged job
		w.dropClaimsOf(job.key.Namespace, job.key.ID)
	}
	if old.ClientStatus != next.ClientStatus || old.DesiredStatus != next.DesiredStatus || old.Job.CreateIndex != next.Job.CreateIndex {
		w.countAlloc(job, old, -1)
		w.countAlloc(job, next, 1)
	}
	if old.Job != next.Job {
		job.version(old.Job.CreateIndex, old.Job.Version).allocs--
		job.version(next.Job.CreateIndex, next.Job.Version).allocs++
	}
	switch before, after := old.Registered(), next.Registered(); {
	case before != after, old.Job != next.Job && after != 0:
		w.deregisterServices(old)
		w.registerServices(next)
	case old.Passing != next.Passing, old.NetworkStatus != next.NetworkStatus, old.Canary() != next.Canary():
		w.eachService(next, func(*btree.BTreeG[endpoint], endpoint) {})
	}
	if old.DeploymentID != next.DeploymentID || old.Health != next.Health {
		w.countHealth(old, next)
	}
}

// countHealth updates the health counts of the allocation's deployment.
func (w *writer) countHealth(old, next *cluster.Allocation) {
	if next.DeploymentID.IsZero() {
		return
	}
	add, was := cluster.DeploymentGroup{}, old.Health
	if old.DeploymentID != next.DeploymentID {
		add.PlacedAllocs, was = 1, cluster.HealthUnknown
	}
	add = addHealth(addHealth(add, was, -1), next.Health, 1)
	w.countDeployment(next.DeploymentID, next.TaskGroup, add)
}

func addHealth(g cluster.DeploymentGroup, health cluster.HealthStatus, by int) cluster.DeploymentGroup {
	switch health {
	case cluster.HealthHealthy:
		g.HealthyAllocs += by
	case cluster.HealthUnhealthy:
		g.UnhealthyAllocs += by
	}
	return g
}

// jobOfAlloc returns the writable entry of an allocation's job.
func (w *writer) jobOfAlloc(a *cluster.Allocation) *jobEntry { return w.jobByNumber(w.specOf[a.Job]) }

// countAlloc adds an allocation to its job's counts, or subtracts it if by is negative.
func (w *writer) countAlloc(job *jobEntry, a *cluster.Allocation, by int) {
	job.count(a.Job.CreateIndex, a.TaskGroup, a.ClientStatus, int32(by))
	if !a.Terminal() {
		job.liveAllocs += by
	}
}

// addUsage adds an allocation's resources to its node's usage. removeUsage reverses it.
func (w *writer) addUsage(node *nodeEntry, a *cluster.Allocation) {
	if !a.Occupies() {
		return
	}
	node.used = node.used.Plus(a.Group().Resources())
	node.units = node.units.Plus(a.Units())
	for _, port := range a.Ports {
		switch held := heldPortOf(port); {
		case node.holdsPort(held):
			node.sharedPorts = append(slices.Clone(node.sharedPorts), held)
		case held.address != "":
			node.addressPorts = node.addressPorts.With(held.address, int(held.port))
		default:
			node.ports = node.ports.With(int(held.port))
		}
	}
}

func (w *writer) removeUsage(node *nodeEntry, a *cluster.Allocation) {
	if !a.Occupies() {
		return
	}
	node.used = node.used.Minus(a.Group().Resources())
	node.units = node.units.Minus(a.Units())
	for _, port := range a.Ports {
		held := heldPortOf(port)
		if i := slices.Index(node.sharedPorts, held); i >= 0 {
			node.sharedPorts = slices.Delete(slices.Clone(node.sharedPorts), i, i+1)
			continue
		}
		if held.address != "" {
			node.addressPorts = node.addressPorts.Without(held.address, int(held.port))
			continue
		}
		node.ports = node.ports.Without(int(held.port))
	}
}

func heldPortOf(p cluster.AllocatedPort) heldPort {
	if p.Named {
		return heldPort{p.HostIP, p.Value}
	}
	return heldPort{port: p.Value}
}

func (node *nodeEntry) holdsPort(p heldPort) bool {
	if p.address != "" {
		return node.addressPorts[p.address].Has(int(p.port))
	}
	return node.ports.Has(int(p.port))
}

func (a *ReportAllocs) apply(w *writer) (Result, error) {
	var result Result
	for i := range a.Updates {
		u := &a.Updates[i]
		old := w.alloc(u.ID)
		if old == nil {
			result.Unknown = append(result.Unknown, u.ID)
			continue
		}
		if next := w.applyAllocUpdate(old, u); next != nil {
			next.ModifyIndex, next.ModifyTime = w.index, w.at
			w.replaceAlloc(old, next)
		}
	}
	w.putEvals(a.Evals)
	return result, nil
}

// applyAllocUpdate returns the allocation after its node's update, or nil if nothing changes. The
// client status only moves forward, and a terminal allocation accepts only its final task states.
//
// The exception is an unknown allocation, which takes the reported status once the leader has
// marked its node alive again. Without that condition, a node that reaches a follower but not the
// leader would undo the leader's decision forever.
func (w *writer) applyAllocUpdate(old *cluster.Allocation, u *cluster.AllocUpdate) *cluster.Allocation {
	next := *old
	if old.ClientStatus.Terminal() {
		if !u.ClientStatus.Terminal() || sameTasks(old.TaskStates, u.TaskStates) || len(u.TaskStates) == 0 {
			return nil
		}
		next.TaskStates = u.TaskStates
		return &next
	}
	unknown := old.ClientStatus == cluster.ClientUnknown
	switch {
	case !unknown:
		next.ClientStatus = max(old.ClientStatus, u.ClientStatus)
	case u.ClientStatus.Terminal() || w.isNodeAlive(old.NodeID):
		next.ClientStatus, unknown = u.ClientStatus, false
		next.Rare = old.WithDetails(func(r *cluster.AllocationExtra) { r.FollowupEvalID = cluster.ID{} }).Rare
	}
	if len(u.TaskStates) > 0 {
		next.TaskStates = u.TaskStates
	}
	next.Passing = u.Passing
	if next.ClientStatus.Terminal() || unknown {
		next.Passing = 0
	}
	if u.Health > old.Health && (u.DeploymentID.IsZero() || u.DeploymentID == old.DeploymentID) { // otherwise the node decided before it knew this deployment
		next.Health, next.HealthTime = u.Health, u.HealthTime
	}
	moved := u.NetworkStatus != nil && !reflect.DeepEqual(u.NetworkStatus, old.NetworkStatus)
	if moved {
		next.NetworkStatus = u.NetworkStatus
	}
	described := u.ClientDescription != old.Details().ClientDescription && !unknown
	if described {
		rare := next.Details()
		rare.ClientDescription = u.ClientDescription
		next.Rare = &rare
	}
	if !described && !moved && next.ClientStatus == old.ClientStatus && next.Passing == old.Passing && next.Health == old.Health &&
		sameTasks(old.TaskStates, next.TaskStates) {
		return nil
	}
	return &next
}

func sameTasks(a, b []cluster.TaskState) bool {
	return slices.EqualFunc(a, b, func(x, y cluster.TaskState) bool {
		return x.Name == y.Name && x.StartedAt == y.StartedAt && x.FinishedAt == y.FinishedAt && x.LastRestart == y.LastRestart &&
			x.Restarts == y.Restarts && x.State == y.State && x.Failed == y.Failed && x.Starting == y.Starting && x.NotReady == y.NotReady &&
			slices.EqualFunc(x.Events, y.Events, sameEvent)
	})
}

func sameEvent(a, b cluster.TaskEvent) bool {
	if a.Time != b.Time || a.Type != b.Type || (a.Details == nil) != (b.Details == nil) {
		return false
	}
	return a.Details == nil || *a.Details == *b.Details
}

func (a *StopAllocs) apply(w *writer) (Result, error) {
	for i := range a.Evals {
		if len(a.Stops) == 0 { // without stops, no dead job is rerun
			break
		}
		if err := w.checkRerunRules(w.job(a.Evals[i].Namespace, a.Evals[i].JobID)); err != nil {
			return Result{}, err
		}
	}
	var result Result
	for i := range a.Stops {
		if !w.stopAlloc(&a.Stops[i]) {
			result.Unknown = append(result.Unknown, a.Stops[i].ID)
		}
	}
	w.putEvals(a.Evals)
	if len(a.Evals) > 0 {
		result.EvalID = a.Evals[0].ID
	}
	return result, nil
}

// stopAlloc stops an allocation and reports whether it exists.
func (w *writer) stopAlloc(s *cluster.Stop) bool {
	old := w.alloc(s.ID)
	if old == nil {
		return false
	}
	lose := s.Lost && !old.ClientStatus.Terminal()
	if old.DesiredStatus != cluster.DesiredRun && !lose {
		return true
	}
	next := old.WithDetails(func(r *cluster.AllocationExtra) {
		if old.DesiredStatus == cluster.DesiredRun {
			r.DesiredDescription, r.DesiredTransition = s.Description, s.Transition
		}
		if lose {
			r.ClientDescription = s.Description
		}
	})
	if old.DesiredStatus == cluster.DesiredRun {
		next.DesiredStatus = cluster.DesiredStop
	}
	if lose {
		next.ClientStatus, next.Passing = cluster.ClientLost, 0
	}
	w.replaceAllocAndNotify(old, next)
	return true
}

// nodeUnreachableDescription is the client description of an unknown allocation.
const nodeUnreachableDescription = "its node cannot be reached"

// markAllocUnknown sets an allocation's client status to unknown, unless it is terminal.
func (w *writer) markAllocUnknown(id cluster.ID) {
	old := w.alloc(id)
	if old == nil || old.ClientStatus.Terminal() || old.ClientStatus == cluster.ClientUnknown {
		return
	}
	next := old.WithDetails(func(r *cluster.AllocationExtra) {
		r.ClientDescription, r.FollowupEvalID = nodeUnreachableDescription, cluster.ID{}
	})
	next.ClientStatus, next.Passing = cluster.ClientUnknown, 0
	w.replaceAllocAndNotify(old, next)
}

// isNodeAlive reports whether the state records the node as alive.
func (w *writer) isNodeAlive(id cluster.ID) bool {
	node := w.node(id)
	return node != nil && node.Alive()
}

// touchUnknownAllocs makes a reconnected node report its unknown allocations again. Reports that
// arrived while the node was not marked alive did not change their status.
func (w *writer) touchUnknownAllocs(node cluster.ID) {
	for _, slot := range slices.Clone(w.nodeForWrite(node).slots) {
		if a := w.allocs.at(slot); a != nil && a.ClientStatus == cluster.ClientUnknown {
			next := *a
			w.replaceAllocAndNotify(a, &next)
		}
	}
}

// replaceAllocAndNotify is like replaceAlloc, for a change that the allocation's node must learn
// of.
func (w *writer) replaceAllocAndNotify(old, next *cluster.Allocation) {
	next.ModifyIndex, next.AllocModifyIndex, next.ModifyTime = w.index, w.index, w.at
	w.replaceAlloc(old, next)
}

func (a *ReportAllocs) encode(e *codec.Encoder) {
	codec.EncodeSlice(e, a.Updates, func(u *cluster.AllocUpdate) {
		e.RawID(u.ID)
		e.Byte(byte(u.ClientStatus))
		e.String(u.ClientDescription)
		encodeTasks(e, u.TaskStates)
		e.Byte(byte(u.Health))
		e.Time(u.HealthTime)
		e.Uint(u.Passing)
	})
	encodeEvals(e, a.Evals)
	as := a.kind()
	for i := range a.Updates {
		u := &a.Updates[i]
		if as >= KindReportNetworks {
			codec.EncodeOptional(e, u.NetworkStatus, encodeNetwork)
		}
		if as == KindReportDeployments {
			e.RawID(u.DeploymentID)
		}
	}
}

func (a *ReportAllocs) decode(d *codec.Decoder) {
	a.At = d.Base
	a.Updates = codec.DecodeSlice(d, func(u *cluster.AllocUpdate) {
		u.ID = d.RawID()
		u.ClientStatus = cluster.ClientStatus(d.Byte())
		u.ClientDescription = d.String()
		u.TaskStates = decodeTasks(d)
		u.Health = cluster.HealthStatus(d.Byte())
		u.HealthTime = d.Time()
		u.Passing = d.Uint()
		if u.ClientStatus > cluster.ClientLost || u.Health > cluster.HealthUnhealthy {
			d.Fail("unknown client status %d or health %d", u.ClientStatus, u.Health)
		}
	})
	a.Evals = decodeEvals(d)
	for i := range a.Updates {
		u := &a.Updates[i]
		if a.decodeAs >= KindReportNetworks {
			u.NetworkStatus = codec.DecodeOptional(d, decodeNetwork)
		}
		if a.decodeAs == KindReportDeployments {
			u.DeploymentID = d.RawID()
		}
	}
	a.decodeAs = 0
}

func (a *StopAllocs) encode(e *codec.Encoder) {
	e.Bytes(a.RequestID)
	encodeStops(e, a.Stops)
	encodeEvals(e, a.Evals)
}

func (a *StopAllocs) decode(d *codec.Decoder) {
	a.At = d.Base
	a.RequestID = string(d.Bytes())
	a.Stops = decodeStops(d)
	a.Evals = decodeEvals(d)
}

func encodeStops(e *codec.Encoder, stops []cluster.Stop) {
	codec.EncodeSlice(e, stops, func(s *cluster.Stop) {
		e.RawID(s.ID)
		e.String(s.Description)
		e.Bool(s.Lost)
		encodeTransition(e, s.Transition)
	})
}

func decodeStops(d *codec.Decoder) []cluster.Stop {
	return codec.DecodeSlice(d, func(s *cluster.Stop) {
		*s = cluster.Stop{ID: d.RawID(), Description: d.String(), Lost: d.Bool(), Transition: decodeTransition(d)}
	})
}

func (sn *Snapshot) saveAllocs(s *saver) {
	for a := range sn.Allocs() {
		node := s.nodes[a.NodeID]
		encodeAlloc(s.item(a.ModifyTime), a, node.number, s.versions[a.Job], node.name)
	}
}

// Flags for the optional parts of an encoded allocation.
const (
	allocDeployment = 1 << iota
	allocRare
	allocHealth
	allocPassing
	allocNodeName // the name differs from the node's current name
	allocGrants
	allocNetwork
	allocRole
)

// statusDeregistered is set in an encoded allocation's status byte if Deregistered follows. The flags
// have no bit left.
const statusDeregistered = 1 << 7

func encodeAlloc(e *codec.Encoder, a *cluster.Allocation, node, version uint64, nodeName string) {
	flags := byte(0)
	for i, set := range [...]bool{!a.DeploymentID.IsZero(), a.Rare != nil, a.Health != 0 || a.HealthTime != 0, a.Passing != 0, a.NodeName != nodeName, len(a.Grants()) > 0, a.NetworkStatus != nil, a.Role != cluster.RoleOrdinary} {
		if set {
			flags |= 1 << i
		}
	}
	e.Byte(flags)
	e.RawID(a.ID)
	e.ID(a.EvalID)
	e.Uint(node)
	e.Uint(version)
	e.Uint(groupIndex(a))
	e.Int(int64(a.Index))
	status := byte(a.ClientStatus) | byte(a.DesiredStatus)<<4
	if a.Details().Deregistered != 0 {
		status |= statusDeregistered
	}
	e.Byte(status)
	e.Uint(a.CreateIndex)
	e.Uint(a.ModifyIndex - a.CreateIndex)
	e.Uint(a.AllocModifyIndex - a.CreateIndex)
	e.Int(a.CreateTime - e.Base)
	e.Int(a.ModifyTime - e.Base)
	if flags&allocDeployment != 0 {
		e.ID(a.DeploymentID)
	}
	if flags&allocRare != 0 {
		encodeRare(e, a.Rare)
	}
	if flags&allocHealth != 0 {
		e.Byte(byte(a.Health))
		e.Time(a.HealthTime)
	}
	if flags&allocPassing != 0 {
		e.Uint(a.Passing)
	}
	if flags&allocNodeName != 0 {
		e.String(a.NodeName)
	}
	if flags&allocGrants != 0 {
		encodeGrants(e, a.Grants())
	}
	if flags&allocNetwork != 0 {
		encodeNetwork(e, a.NetworkStatus)
	}
	if flags&allocRole != 0 {
		e.Byte(byte(a.Role))
	}
	if status&statusDeregistered != 0 {
		e.Uint(a.Rare.Deregistered)
	}
	encodePorts(e, a.Ports)
	encodeTasks(e, a.TaskStates)
}

// groupIndex returns the index of an allocation's group in its job.
func groupIndex(a *cluster.Allocation) uint64 {
	for i := range a.Job.TaskGroups {
		if a.Job.TaskGroups[i].Name == a.TaskGroup {
			return uint64(i)
		}
	}
	panic("state: allocation " + a.ID.String() + " has no group " + a.TaskGroup)
}

func decodeAlloc(d *codec.Decoder, nodes []*nodeEntry, versions []*jobVersionEntry) *cluster.Allocation {
	flags := d.Byte()
	a := &cluster.Allocation{ID: d.RawID(), EvalID: d.ID()}
	node, v, group := d.Uint(), d.Uint(), d.Uint()
	if node >= uint64(len(nodes)) || v >= uint64(len(versions)) || group >= uint64(len(versions[v].spec.TaskGroups)) {
		d.Fail("allocation %s refers to node %d, job version %d, group %d", a.ID, node, v, group)
		return nil
	}
	a.NodeID = nodes[node].id
	a.Job = versions[v].spec
	a.TaskGroup = a.Job.TaskGroups[group].Name
	a.Index = d.Int32()
	status := d.Byte()
	a.ClientStatus, a.DesiredStatus = cluster.ClientStatus(status&15), cluster.DesiredStatus(status&^statusDeregistered>>4)
	if a.ClientStatus > cluster.ClientUnknown || a.DesiredStatus > cluster.DesiredEvict || status&statusDeregistered != 0 && flags&allocRare == 0 {
		d.Fail("allocation %s has status %#x", a.ID, status)
		return nil
	}
	a.CreateIndex = d.Uint()
	a.ModifyIndex = a.CreateIndex + d.Uint()
	a.AllocModifyIndex = a.CreateIndex + d.Uint()
	a.CreateTime = d.Int() + d.Base
	a.ModifyTime = d.Int() + d.Base
	if flags&allocDeployment != 0 {
		a.DeploymentID = d.ID()
	}
	if flags&allocRare != 0 {
		a.Rare = decodeRare(d)
	}
	if flags&allocHealth != 0 {
		a.Health, a.HealthTime = cluster.HealthStatus(d.Byte()), d.Time()
	}
	if flags&allocPassing != 0 {
		a.Passing = d.Uint()
	}
	if nodes[node].node != nil {
		a.NodeName = nodes[node].node.Name
	}
	if flags&allocNodeName != 0 {
		a.NodeName = d.String()
	}
	if flags&allocGrants != 0 && a.Rare != nil {
		a.Rare.Grants = decodeGrants(d)
	}
	if flags&allocNetwork != 0 {
		a.NetworkStatus = new(cluster.AllocNetwork)
		decodeNetwork(d, a.NetworkStatus)
	}
	if flags&allocRole != 0 {
		a.Role = decodeRole(d)
	}
	if status&statusDeregistered != 0 {
		a.Rare.Deregistered = d.Uint()
	}
	a.Ports = decodePorts(d)
	a.TaskStates = decodeTasks(d)
	return a
}

func encodeRare(e *codec.Encoder, r *cluster.AllocationExtra) {
	e.String(r.DesiredDescription)
	e.String(r.ClientDescription)
	e.ID(r.PreviousAllocation)
	e.ID(r.NextAllocation)
	e.ID(r.FollowupEvalID)
	encodeReschedules(e, r.Reschedules)
	encodeTransition(e, r.DesiredTransition)
}

func decodeRare(d *codec.Decoder) *cluster.AllocationExtra {
	return &cluster.AllocationExtra{
		DesiredDescription: d.String(), ClientDescription: d.String(),
		PreviousAllocation: d.ID(), NextAllocation: d.ID(), FollowupEvalID: d.ID(),
		Reschedules: decodeReschedules(d), DesiredTransition: decodeTransition(d),
	}
}
