// This file places the allocations of groups with shared volumes.
//
// Readers go anywhere. A writer goes where it does not conflict with the writers that stay, and not
// while a node that is down may have cached writes. That only avoids placements that would wait: a task
// starts once its node has the claim; see cluster.Sharing.

package scheduler

import (
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// Writer is an allocation that writes to a shared volume and is not stopping.
type Writer struct {
	Name   string // of the allocation
	NodeID cluster.ID
	Mode   cluster.WriteMode
}

// Conflicts reports whether the writer rules out another with that mode on the node. A writer on a
// draining node is about to follow the other.
func (w Writer) Conflicts(mode cluster.WriteMode, node cluster.ID, draining bool) bool {
	switch min(w.Mode, mode) {
	case cluster.WritesAlone:
		return true
	case cluster.WritesOnNode:
		return w.NodeID != node && !draining
	}
	return false
}

// shared returns the shared volume with that name, or nil. Its name is unique.
func (i *volumeIndex) shared(name string) *cluster.Volume {
	for _, v := range i.byName[name] {
		if v.Share != nil {
			return v
		}
	}
	return nil
}

// sharedVolumesOf returns the shared volumes that the allocation index requests.
func (p *planner) sharedVolumesOf(g *cluster.TaskGroup, index int32) (all []*cluster.Volume) {
	for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
		if v := p.volumes.shared(g.Volumes[name].SourceFor(int(index))); v != nil {
			all = append(all, v)
		}
	}
	return all
}

// writesFromOneNode reports whether the allocation index needs a shared volume's single-node claim.
func (p *planner) writesFromOneNode(g *cluster.TaskGroup, index int32) bool {
	return len(g.Volumes) > 0 && slices.ContainsFunc(p.sharedVolumesOf(g, index), func(v *cluster.Volume) bool {
		return v.WriteModeOf(g, int(index)).Claim() == cluster.ClaimSingleNode
	})
}

// writesShare reports whether an allocation, or its replacement in the group, needs such a claim.
func (p *planner) writesShare(g *cluster.TaskGroup, old *cluster.Allocation) bool {
	return p.writesFromOneNode(g, old.Index) || p.writesFromOneNode(old.Group(), old.Index)
}

// shareRejects returns why the node cannot provide a shared volume for a request, or nil.
func (p *planner) shareRejects(v *cluster.Volume, request *cluster.VolumeRequest, mode cluster.WriteMode, n *cluster.Node) *rejection {
	switch {
	case v.State == cluster.VolumePending:
		return &rejection{Code: cluster.PlacementVolumePending, Volume: v.Name}
	case v.State != cluster.VolumeReady:
		return &rejection{Code: cluster.PlacementVolumeMissing, Volume: v.Name}
	case v.Refuses(request) != "":
		return otherRejection(v.Refuses(request))
	case v.ShareObstacle(n) != "":
		return otherRejection(fmt.Sprintf("shared volume %q: the node %s", v.Name, v.ShareObstacle(n)))
	case v.ShareFailure(n) != nil:
		reason := otherRejection(fmt.Sprintf("shared volume %q is unavailable on the node", v.Name))
		reason.Remedy = "it starts once a node reaches the share: `cluster problems` shows the error"
		return reason
	}
	for _, c := range v.Sharing.Blockers(n.ID, mode.Claim()) {
		if at := p.node(c.NodeID); at < 0 || !p.nodes[at].Alive() {
			return p.claimedByLostNode(v, c)
		}
	}
	return nil
}

// claimedByLostNode explains a claim of a node that is down or was removed.
func (p *planner) claimedByLostNode(v *cluster.Volume, c cluster.ShareClaim) *rejection {
	reason := &rejection{Code: cluster.PlacementShareClaimed, Volume: v.Name, Node: c.NodeName, NodeState: cluster.UnavailableRemoved}
	if at := p.node(c.NodeID); at >= 0 {
		reason.NodeState = p.nodes[at].Unavailability()
	}
	reason.Detail = fmt.Sprintf("shared volume %q is claimed by node %s, which is unreachable and may still write to it", v.Name, c.NodeName)
	reason.Remedy = fmt.Sprintf("bring the node back, or make sure that it is off and run `%s`", v.ReleaseCommand(c))
	if after, expires := v.ReleaseAfter(c); expires {
		reason.Remedy = fmt.Sprintf("the claim expires %s after the node's last heartbeat", after)
	}
	return reason
}

// waitsForClaimReason returns why the allocation index cannot leave the unreachable node, or nil.
func (p *planner) waitsForClaimReason(v *cluster.Volume, mode cluster.WriteMode, n *cluster.Node) *rejection {
	if c := v.Sharing.ClaimOf(n.ID); !n.Alive() && c.Mode.Writes() && mode != cluster.WritesNothing && c.Mode.Excludes(mode.Claim()) {
		return p.claimedByLostNode(v, c)
	}
	return nil
}

// writersOf returns the volume's writers as of the plan so far, without those that leaves matches.
func (p *planner) writersOf(v *cluster.Volume, leaves func(*cluster.Allocation) bool) (all []Writer) {
	add := func(g *cluster.TaskGroup, index int32, node cluster.ID) {
		if g == nil {
			return
		}
		if mode := v.WriteModeOf(g, int(index)); mode != cluster.WritesNothing {
			all = append(all, Writer{cluster.AllocationName(p.in.Job.ID, g.Name, int(index)), node, mode})
		}
	}
	for _, a := range p.in.Allocs {
		if p.live(a) && !leaves(a) {
			add(a.Group(), a.Index, a.NodeID)
		}
	}
	for i := range p.plan.Places {
		place := &p.plan.Places[i]
		add(p.in.Job.Group(place.TaskGroup), place.Index, place.NodeID)
	}
	if p.in.SharedWriters != nil {
		all = append(all, p.in.SharedWriters(v)...)
	}
	return all
}

// avoidWriters rejects the nodes on which a request would conflict with another writer of a shared
// volume. Unless the request runs beside them, the allocations of its own slot do not count.
func (r *ranker) avoidWriters(request *placementRequest, beside bool) {
	p := r.p
	if len(r.group.Volumes) == 0 || len(p.sharedVolumesOf(r.group, request.index)) == 0 {
		return
	}
	leaves := func(a *cluster.Allocation) bool {
		return !beside && a.TaskGroup == r.group.Name && a.Index == request.index && (request.node < 0 || p.node(a.NodeID) == request.node)
	}
	conflicts := make([]*rejection, len(p.nodes))
	for _, v := range p.sharedVolumesOf(r.group, request.index) {
		mode := v.WriteModeOf(r.group, int(request.index))
		if mode == cluster.WritesNothing {
			continue
		}
		for _, w := range p.writersOf(v, leaves) {
			if min(w.Mode, mode) == cluster.WritesAnywhere {
				continue
			}
			at, reason := p.node(w.NodeID), p.writerRejection(v, mode, w)
			for i := range p.nodes {
				if conflicts[i] == nil && w.Conflicts(mode, p.nodes[i].ID, at >= 0 && p.nodes[at].DrainStrategy != nil) {
					conflicts[i] = reason
				}
			}
		}
	}
	before := r.writerConflicts
	r.writerConflicts = conflicts
	for i := range p.nodes {
		if (before != nil && before[i] != nil) != (conflicts[i] != nil) {
			r.rate(i)
			if r.heap != nil {
				r.heap.changed(r, i, true)
			}
		}
	}
}

func (p *planner) writerRejection(v *cluster.Volume, mode cluster.WriteMode, w Writer) *rejection {
	reason := &rejection{Code: cluster.PlacementShareInUse, Volume: v.Name}
	if min(mode, w.Mode) == cluster.WritesAlone {
		reason.Detail = fmt.Sprintf("shared volume %q allows one writer, and is in use by %s", v.Name, w.Name)
		reason.Remedy = "stop that allocation, set read_only = true if this group only reads, or use per_alloc = true for one volume per allocation"
		return reason
	}
	node := w.NodeID.Short()
	if at := p.node(w.NodeID); at >= 0 {
		node = p.nodes[at].Name
	}
	reason.Detail = fmt.Sprintf("shared volume %q is written from one node at a time, and %s writes to it on node %s", v.Name, w.Name, node)
	reason.Remedy = `if the applications can write from several hosts, give all writers access_mode = "multi-node-multi-writer"; ` +
		"set read_only = true if this group only reads"
	return reason
}

// claimHolderNode returns home, the node of the allocation that a request replaces, if the claim of a
// shared volume can stay there, and otherwise -1.
func (p *planner) claimHolderNode(r *ranker, a *placementRequest, home int) int {
	if home >= 0 && r.scorers[home] != 0 && p.writesFromOneNode(r.group, a.index) {
		return home
	}
	return -1
}
