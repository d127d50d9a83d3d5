// This file places allocations on nodes, and explains placement failures.

package scheduler

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// place finds nodes for a group's placement requests. A replacement can use the capacity of the
// allocation that it replaces; if it cannot be placed, the old allocation stays. Requests for the
// same version are placed together.
func (p *planner) place(w *groupState, requests []placementRequest) {
	slices.SortStableFunc(requests, func(a, b placementRequest) int { return keepOrder(a) - keepOrder(b) })
	for rest := requests; len(rest) > 0; {
		same := slices.IndexFunc(rest, func(a placementRequest) bool { return a.job != rest[0].job })
		if same < 0 {
			same = len(rest)
		}
		g := rest[0].job.Group(w.group.Name)
		if p.perAllocNeeds(g) {
			same = 1
		}
		r := newRanker(p, rest[0].job, g, same, rest[0].index)
		for i := range rest[:same] {
			// The remaining requests usually have the same outcome, so each list grows for all of
			// them at once.
			role := p.role(&rest[i])
			if p.placeOne(r, &rest[i], role, len(rest)-i) || role == cluster.RoleSurge && p.placeOne(r, &rest[i], cluster.RoleOrdinary, len(rest)-i) {
				w.placed++
				continue
			}
			if len(w.unplaced) == 0 {
				w.tried = p.freed
				w.unplaced = slices.Grow(w.unplaced, len(rest)-i)
			}
			w.unplaced = append(w.unplaced, rest[i])
		}
		rest = rest[same:]
	}
}

func keepOrder(a placementRequest) int {
	if a.keepVersion {
		return 1
	}
	return 0
}

// placeOne places one request in a role, and reports whether it found a node. left is the number of
// remaining requests, including this one.
func (p *planner) placeOne(r *ranker, a *placementRequest, role cluster.Role, left int) bool {
	old, home := a.previous, -1
	var before Node // the old allocation's node, before releasing it
	var replaced *cluster.Allocation
	if a.reason != "" && p.live(old) && !role.Beside() {
		home, replaced = p.node(old.NodeID), old
		before = p.nodes[home]
		p.nodes[home] = p.without(home, old)
		r.changed(home, -1)
	}
	r.avoidWriters(a, role.Beside())
	node := a.node
	if node < 0 {
		node = p.stickyNode(r, old)
	}
	if node < 0 {
		node = p.claimHolderNode(r, a, home)
	}
	if node < 0 {
		node = p.anonymousVolumeNode(r, a)
	}
	if role == cluster.RoleSurge && p.isAnonymousVolumeUpdate(r.group, a) && node != p.node(old.NodeID) {
		return false // it stops the old one first instead
	}
	if node < 0 {
		node = p.stopFirstNode(r, a)
	}
	if node < 0 {
		node = p.bestOrPreviousNode(r, a, role)
	} else if r.scorers[node] == 0 {
		node = -1
	}
	var preemption *preemptionOption
	if node < 0 && p.preempting && role != cluster.RoleSurge { // stopping the old one first harms no other job
		node, preemption = r.leastHarmfulNode(a, replaced)
	}
	if node < 0 {
		if home >= 0 {
			p.nodes[home] = before
			r.changed(home, 1)
		}
		return false
	}
	n := &p.nodes[node]
	atStart, score, scorers := n, r.score[node], r.scorers[node]
	if preemption != nil {
		atStart, score, scorers = &preemption.vacated, preemption.score, preemption.scorers
	}
	placement := Placement{
		NodeID:      n.ID,
		TaskGroup:   r.group.Name,
		Index:       a.index,
		KeepVersion: a.keepVersion,
		Ports:       r.ports.assign(*atStart, p.in.Seed, int32(len(p.plan.Places))),
		Needs:       r.need,
		Grants:      r.grants.grants(atStart),
		Reschedules: a.reschedules,
		Claims:      p.newClaims(r.group, a.index, n.Node),
		Role:        role,
	}
	if preemption != nil {
		p.recordPreemption(&placement, preemption)
	}
	if old != nil {
		placement.Previous = old.ID
	}
	if a.like != nil {
		placement.Like = a.like.ID
	} else if !a.keepVersion {
		placement.DeploymentID = p.rollout.id(r.group.Name)
	}
	// On another node, a prestaged allocation could not get the claim of a shared volume.
	prestage := home >= 0 && p.shouldPrestage(a, node) && (node == home || !p.writesShare(r.group, old))
	if !prestage && home >= 0 {
		p.freed++
	}
	if !prestage && a.reason != "" && !role.Beside() {
		p.plan.Stops = append(p.plan.Stops, Stop{ID: old.ID, Description: a.reason})
		p.stopped[old.ID] = true
	}
	if prestage {
		p.nodes[home] = before
		if home != node {
			r.changed(home, 1)
		}
	}
	if a.failed != nil {
		p.plan.Stops = append(p.plan.Stops, Stop{ID: a.failed.ID, Description: "replaced after it failed"})
		p.stopped[a.failed.ID] = true
	}
	if p.dryRun {
		p.placementScores = append(p.placementScores, finalScore(score, scorers, r.boost(node)))
	}
	*n = n.With(&placement)
	if !role.Beside() {
		n.Used = n.Used.Minus(placement.Needs.Common(p.awaitedCapacity(old, n.ID)))
	}
	if len(p.plan.Places) == cap(p.plan.Places) {
		p.plan.Places = slices.Grow(p.plan.Places, left)
	}
	p.plan.Places = append(p.plan.Places, placement)
	r.changed(node, 1)
	return true
}

// stickyNode returns the node that has the previous allocation's ephemeral disk, if the disk is
// sticky and the placement fits there, and otherwise -1.
func (p *planner) stickyNode(r *ranker, old *cluster.Allocation) int {
	if !r.group.EphemeralDisk.Sticky {
		return -1
	}
	for old != nil && !old.HasStarted() { // it was replaced before it had any data
		before := old.Details().PreviousAllocation
		i := slices.IndexFunc(p.in.Allocs, func(a *cluster.Allocation) bool { return a.ID == before })
		if i < 0 {
			break
		}
		old = p.in.Allocs[i]
	}
	if old == nil {
		return -1
	}
	if i := p.node(old.NodeID); i >= 0 && r.scorers[i] != 0 {
		return i
	}
	return -1
}

// stopFirstNode returns the previous allocation's node if the request updates a group with
// stop_first and fits there, and otherwise -1. The group's published ports then keep their address.
func (p *planner) stopFirstNode(r *ranker, a *placementRequest) int {
	old := a.previous
	if !r.group.StopsFirst() || old == nil || p.current(old) || a.keepVersion || a.failed != nil {
		return -1
	}
	if i := p.node(old.NodeID); i >= 0 && r.scorers[i] != 0 {
		return i
	}
	return -1
}

// awaitedCapacity returns the capacity of the allocation that must stop on the node before the
// replacement of old starts: old itself, or the one that old was waiting for.
func (p *planner) awaitedCapacity(old *cluster.Allocation, node cluster.ID) cluster.Capacity {
	if old == nil || old.NodeID != node || !old.Occupies() {
		return cluster.Capacity{}
	}
	if !p.stopped[old.ID] {
		return old.Group().Resources()
	}
	for _, b := range p.sharing(old) {
		if !p.stopped[b.ID] && b.ID == old.Details().PreviousAllocation {
			return b.Group().Resources()
		}
	}
	return cluster.Capacity{}
}

// penaltyNodes returns the nodes on which the request's predecessors failed.
func (p *planner) penaltyNodes(a *placementRequest) []int {
	var nodes []int
	for _, event := range a.reschedules {
		if i := p.node(event.PrevNodeID); i >= 0 && !slices.Contains(nodes, i) {
			nodes = append(nodes, i)
		}
	}
	return nodes
}

// explain records, for each group with unplaced requests, why each node is rejected once the plan
// is applied. The first failure is explained, and identical ones are counted.
func (p *planner) explain(all []groupState) {
	for i := range all {
		unplaced := all[i].unplaced
		if len(unplaced) == 0 {
			continue
		}
		name, j := all[i].group.Name, unplaced[0].job
		r := newRanker(p, j, j.Group(name), 0, unplaced[0].index)
		r.avoidWriters(&unplaced[0], unplaced[0].role.Beside())
		metric := cluster.AllocMetric{
			NodePool:           j.NodePool,
			NodesAvailable:     map[string]int{},
			ClassFiltered:      map[string]int{},
			ConstraintFiltered: map[string]int{},
			ClassExhausted:     map[string]int{},
			DimensionExhausted: map[string]int{},
			CoalescedFailures:  len(unplaced) - 1,
		}
		if unplaced[0].node < 0 {
			for _, dc := range j.Datacenters {
				if !strings.ContainsAny(dc, `*?[\`) { // a pattern does not name a datacenter
					metric.NodesAvailable[dc] = 0
				}
			}
			for node := range p.nodes {
				r.explain(node, &metric)
			}
		} else {
			for _, a := range unplaced {
				r.explain(a.node, &metric)
			}
		}
		if p.plan.Eval.FailedTGAllocs == nil {
			p.plan.Eval.FailedTGAllocs = map[string]cluster.AllocMetric{}
		}
		p.plan.Eval.FailedTGAllocs[name] = metric
	}
}

// explain counts why the placement does not fit on the node. Nodes that are not ready or outside
// the job's pool and datacenters are not counted, unless they have a volume that it needs.
func (r *ranker) explain(node int, m *cluster.AllocMetric) {
	n := &r.p.nodes[node]
	if !n.Ready() && r.filter.covers(n.Node) {
		if reason := r.p.waitsForNodeReason(r.group, r.index, n.Node); reason != nil {
			m.NodesEvaluated++
			m.NodesFiltered++
			countRejection(m, m.ConstraintFiltered, reason)
		}
	}
	if !n.Ready() || r.filter.job.NodePool != cluster.AllNodePool && n.NodePool != r.filter.job.NodePool {
		return
	}
	m.NodesInPool++
	if !r.filter.allowsDatacenter(n.Datacenter) {
		return
	}
	m.NodesAvailable[n.Datacenter]++
	m.NodesEvaluated++
	reason := r.rejects(n.Node)
	if reason == nil {
		reason = r.conflict(node)
	}
	if reason != nil {
		m.NodesFiltered++
		countRejection(m, m.ConstraintFiltered, reason)
		countClass(m.ClassFiltered, n)
		return
	}
	free, need := n.free(), r.grants.totalNeed(r.need, n)
	dimension := free.Lacking(need)
	if dimension != "" {
		m.Asked = need
	}
	switch dimension {
	case "cpu":
		m.Free.CPU = max(m.Free.CPU, free.CPU)
	case "memory":
		m.Free.MemoryMB = max(m.Free.MemoryMB, free.MemoryMB)
	case "disk":
		m.Free.DiskMB = max(m.Free.DiskMB, free.DiskMB)
	case "":
		if lack := r.ports.lacks(n); !lack.none() {
			r.p.recordPortHolder(n, lack, countExhausted(m, n, lack.reason()), m)
			return
		}
		dimension = r.grants.lacks(n)
	}
	if dimension != "" {
		countExhausted(m, n, &rejection{Code: cluster.PlacementExhausted, Detail: dimension})
	}
}

// countExhausted counts a node that lacks a resource, and returns the reason's key.
func countExhausted(m *cluster.AllocMetric, n *Node, reason *rejection) string {
	m.NodesExhausted++
	countClass(m.ClassExhausted, n)
	return countRejection(m, m.DimensionExhausted, reason)
}

// recordPortHolder records which allocation uses a conflicting port, for one of the nodes.
func (p *planner) recordPortHolder(n *Node, lack portFailure, key string, m *cluster.AllocMetric) {
	if lack.any || p.in.PortHolder == nil || m.PortHolders[key] != "" {
		return
	}
	holder := p.in.PortHolder(n.ID, lack.port)
	if holder == "" {
		return
	}
	if m.PortHolders == nil {
		m.PortHolders = map[string]string{}
	}
	reason := m.PlacementReasons[key]
	reason.Holder = holder
	if p.in.PortAlloc != nil {
		if a := p.in.PortAlloc(n.ID, lack.port); a != nil {
			reason.HolderJob = a.JobID()
		}
	}
	m.PortHolders[key], m.PlacementReasons[key] = holder, reason
}

func countClass(counts map[string]int, n *Node) {
	if n.NodeClass != "" {
		counts[n.NodeClass]++
	}
}
