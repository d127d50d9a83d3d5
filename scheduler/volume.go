// This file checks the feasibility of nodes for a group's volumes, and creates volume claims.

package scheduler

import (
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// volumeIndex indexes the dynamic host volumes and their claims.
type volumeIndex struct {
	byName    map[string][]*cluster.Volume // by name
	claims    map[claimKey]*cluster.VolumeClaim
	locations map[string]volumeLocation // cache of locateVolume, by name
}

// claimKey identifies a volume claim within a job.
type claimKey struct {
	group  string
	index  int32
	volume string
}

func newVolumeIndex(in Input) volumeIndex {
	s := volumeIndex{byName: map[string][]*cluster.Volume{}, claims: map[claimKey]*cluster.VolumeClaim{}, locations: map[string]volumeLocation{}}
	for _, v := range in.Volumes {
		s.byName[v.Name] = append(s.byName[v.Name], v)
	}
	for _, c := range in.Claims {
		s.claims[claimKey{c.TaskGroupName, c.Index, c.VolumeName}] = c
	}
	return s
}

// exclusive reports whether an allocation needs exclusive access to the volume, by its request or
// by the volume's access modes. It is false for a shared volume; see avoidWriters.
func (i *volumeIndex) exclusive(r *cluster.VolumeRequest, index int32) bool {
	if i.shared(r.SourceFor(int(index))) != nil {
		return false
	}
	if r.ReadOnly || r.Exclusive() {
		return r.Exclusive()
	}
	return slices.ContainsFunc(i.byName[r.SourceFor(int(index))], (*cluster.Volume).Exclusive)
}

// sticky reports whether an allocation index stays bound to the first volume that it used, rather
// than any with that name.
func (i *volumeIndex) sticky(r *cluster.VolumeRequest, index int32) bool {
	return (r.Sticky || r.Type == cluster.VolumeTypeCSI || i.exclusive(r, index)) && i.shared(r.SourceFor(int(index))) == nil
}

// onNode returns the volume with that name that an allocation would get on the node. A volume from
// the agent configuration takes precedence, and has a zero ID.
func (i *volumeIndex) onNode(n *cluster.Node, name string) (id cluster.ID, readOnly, exists bool) {
	if v, exists := n.HostVolume(name); exists {
		return cluster.ID{}, v.ReadOnly, true
	}
	for _, v := range i.byName[name] {
		if v.NodeID == n.ID && v.State == cluster.VolumeReady {
			return v.ID, false, true
		}
	}
	return cluster.ID{}, false, false
}

// claim returns the claim for the allocation index, or nil if any volume with the name will do.
func (p *planner) claim(g *cluster.TaskGroup, index int32, request *cluster.VolumeRequest) *cluster.VolumeClaim {
	if !p.volumes.sticky(request, index) {
		return nil
	}
	return p.volumes.claims[claimKey{g.Name, index, request.SourceFor(int(index))}]
}

// claimNode returns the node that has the claimed volume.
func (p *planner) claimNode(c *cluster.VolumeClaim) cluster.ID {
	for _, v := range p.volumes.byName[c.VolumeName] {
		if v.ID == c.VolumeID {
			return v.NodeID
		}
	}
	return c.NodeID
}

// volumeRejects returns why the node cannot provide the volumes for the allocation index, or nil. It
// only affects new placements: running allocations keep their directories.
func (p *planner) volumeRejects(g *cluster.TaskGroup, index int32, n *cluster.Node) *rejection {
	if len(g.Volumes) == 0 && len(g.ScratchVolumes) == 0 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
		request := g.Volumes[name]
		source := request.SourceFor(int(index))
		if slices.ContainsFunc(p.volumes.byName[source], func(v *cluster.Volume) bool { return v.ClassMove.IsFinal() }) {
			return otherRejection(fmt.Sprintf("volume %q is moving to another storage class", source))
		}
		if v := p.volumes.shared(source); v != nil {
			if reason := p.shareRejects(v, request, v.WriteModeOf(g, int(index)), n); reason != nil {
				return reason
			}
			continue
		}
		id, readOnly, exists := p.volumes.onNode(n, source)
		if c := p.claim(g, index, request); c != nil && (!exists || id != c.VolumeID || n.ID != p.claimNode(c)) {
			return p.claimedElsewhere(c, n)
		}
		switch {
		case !exists:
			return p.locateVolume(source).reason
		case n.FailedVolume(p.in.Job.Namespace, source) != nil:
			return p.volumeOnNode(cluster.PlacementVolumeElsewhere, source, n.ID)
		case readOnly && !request.ReadOnly:
			return otherRejection(fmt.Sprintf("host volume %q is read-only on the node, but the group requests write access", source))
		}
		if at := slices.IndexFunc(p.volumes.byName[source], func(v *cluster.Volume) bool { return v.ID == id }); at >= 0 {
			if reason := p.volumes.byName[source][at].Refuses(request); reason != "" {
				return otherRejection(reason)
			}
		}
	}
	for i := range g.Tasks {
		t := &g.Tasks[i]
		if len(t.VolumeMounts) > 0 && !n.MountsVolumes(t.Driver) {
			return otherRejection(fmt.Sprintf("driver %q cannot mount volumes on the node: use a driver that supports them, and an agent that runs as root", t.Driver))
		}
	}
	return nil
}

// claimedElsewhere explains where the claimed volume is, and why this node cannot provide it.
func (p *planner) claimedElsewhere(c *cluster.VolumeClaim, n *cluster.Node) *rejection {
	home := p.claimNode(c)
	reason := p.volumeOnNode(cluster.PlacementVolumeClaimed, c.VolumeName, home)
	if n.ID == home {
		reason.NodeState = cluster.UnavailableVolumeGone
	}
	return reason
}

// volumeOnNode returns a new reason that names the volume's node and its availability.
func (p *planner) volumeOnNode(code cluster.PlacementCode, volume string, node cluster.ID) *rejection {
	at := p.node(node)
	if at < 0 {
		return &rejection{Code: code, Volume: volume, Node: node.Short(), NodeState: cluster.UnavailableRemoved}
	}
	return &rejection{Code: code, Volume: volume, Node: p.nodes[at].Name, NodeState: p.volumeUnavailability(&p.nodes[at], volume)}
}

// volumeUnavailability returns why the node accepts no allocations that need its volume, or "".
func (p *planner) volumeUnavailability(n *Node, volume string) cluster.Unavailability {
	if n.Alive() && n.FailedVolume(p.in.Job.Namespace, volume) != nil {
		return cluster.UnavailableDiskFailed
	}
	if n.Unreachable {
		return cluster.UnavailableUnreachable
	}
	return n.Unavailability()
}

// volumeLocation describes where the volumes with one name are.
type volumeLocation struct {
	reason *rejection // for nodes without one; never nil
	open   bool       // a node that has one accepts allocations
}

// locateVolume finds the volumes with that name, for an allocation without a claim.
func (p *planner) locateVolume(name string) volumeLocation {
	if w, known := p.volumes.locations[name]; known {
		return w
	}
	var w volumeLocation
	for _, v := range p.volumes.byName[name] {
		if v.State == cluster.VolumePending {
			w.reason = &rejection{Code: cluster.PlacementVolumePending, Volume: name}
		}
		if v.State == cluster.VolumeReady && p.node(v.NodeID) < 0 {
			w.reason = p.volumeOnNode(cluster.PlacementVolumeElsewhere, name, v.NodeID)
		}
	}
	for i := range p.nodes {
		n := p.nodes[i].Node
		if _, _, exists := p.volumes.onNode(n, name); !exists {
			continue
		}
		switch available := p.volumeUnavailability(&p.nodes[i], name) == ""; {
		case available && w.open:
			w.reason = otherRejection(fmt.Sprintf("host volume %q is on other nodes", name))
		case available || !w.open:
			w.reason, w.open = p.volumeOnNode(cluster.PlacementVolumeElsewhere, name, n.ID), available
		}
	}
	if w.reason == nil {
		w.reason = &rejection{Code: cluster.PlacementVolumeMissing, Volume: name}
		if p.forceDeleted(name) {
			w.reason.Code = cluster.PlacementVolumeDeleted
		}
	}
	p.volumes.locations[name] = w
	return w
}

// forceDeleted reports whether a volume that no longer exists held data that was left on a node:
// the node reported a copy of it, or was lost with an allocation that used it.
func (p *planner) forceDeleted(name string) bool {
	for i := range p.nodes {
		if p.nodes[i].HasVolumeCopy(p.in.Job.Namespace, name) && len(p.volumes.byName[name]) == 0 {
			return true
		}
	}
	return slices.ContainsFunc(p.in.Allocs, func(a *cluster.Allocation) bool {
		return (a.ClientStatus == cluster.ClientLost || p.stopped[a.ID]) && a.Uses(&cluster.Volume{Namespace: a.Namespace(), Name: name, NodeID: a.NodeID})
	})
}

// waitsForNodeReason returns why the allocation index waits for this particular unavailable node,
// or nil if it does not.
func (p *planner) waitsForNodeReason(g *cluster.TaskGroup, index int32, n *cluster.Node) *rejection {
	for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
		request := g.Volumes[name]
		source := request.SourceFor(int(index))
		if v := p.volumes.shared(source); v != nil {
			if reason := p.waitsForClaimReason(v, v.WriteModeOf(g, int(index)), n); reason != nil {
				return reason
			}
		} else if c := p.claim(g, index, request); c != nil && p.claimNode(c) == n.ID {
			return p.volumeOnNode(cluster.PlacementVolumeClaimed, source, n.ID)
		} else if _, _, exists := p.volumes.onNode(n, source); c == nil && exists {
			if w := p.locateVolume(source); !w.open {
				return w.reason
			}
		}
	}
	return nil
}

// newClaims returns the claims that a placement on the node creates.
func (p *planner) newClaims(g *cluster.TaskGroup, index int32, n *cluster.Node) (all map[string]cluster.ID) {
	if p.in.Job.IsSystem() {
		return nil
	}
	for _, request := range g.Volumes {
		if !p.volumes.sticky(request, index) || p.claim(g, index, request) != nil {
			continue
		}
		if all == nil {
			all = map[string]cluster.ID{}
		}
		source := request.SourceFor(int(index))
		all[source], _, _ = p.volumes.onNode(n, source)
	}
	return all
}

// perAllocNeeds reports whether the group's allocations differ in the volumes that they need.
func (p *planner) perAllocNeeds(g *cluster.TaskGroup) bool {
	for _, request := range g.Volumes {
		if request.PerAlloc || p.volumes.sticky(request, 0) && len(p.volumes.claims) > 0 {
			return true
		}
	}
	return false
}

// exclusiveVolumeReason returns why a node can take only one allocation of the group, or nil if it
// can take several.
func (p *planner) exclusiveVolumeReason(g *cluster.TaskGroup) *rejection {
	for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
		if request := g.Volumes[name]; !request.PerAlloc && p.volumes.exclusive(request, 0) {
			return &rejection{Code: cluster.PlacementVolumeInUse, Volume: request.Source}
		}
	}
	return nil
}

// volumeConflict returns the rejection reason if an allocation of another group or job uses a
// volume on the node, or nil. The job's own stopping allocations do not count, because the next one
// on the node waits for them.
func (p *planner) volumeConflict(g *cluster.TaskGroup, index int32, node cluster.ID) *rejection {
	for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
		request := g.Volumes[name]
		if request.ReadOnly || p.volumes.shared(request.SourceFor(int(index))) != nil {
			continue
		}
		volume, alone := request.SourceFor(int(index)), p.volumes.exclusive(request, index)
		holder := p.siblingWriter(g, node, volume, alone)
		if holder == "" && p.in.VolumeHolder != nil {
			holder = p.in.VolumeHolder(node, volume, alone)
		}
		if holder != "" {
			return &rejection{Code: cluster.PlacementVolumeInUse, Volume: volume, Holder: holder}
		}
	}
	return nil
}

// siblingWriter names an allocation of another group of the job that writes to the volume on the
// node, if either needs exclusive access, or returns "".
func (p *planner) siblingWriter(g *cluster.TaskGroup, node cluster.ID, volume string, alone bool) string {
	keeps := func(other *cluster.TaskGroup, index int32) bool {
		if other == nil || other.Name == g.Name {
			return false
		}
		writes, single := other.WritesTo(volume, int(index))
		return writes && (alone || single)
	}
	for _, a := range p.in.Allocs {
		if a.NodeID == node && p.live(a) && keeps(a.Group(), a.Index) {
			return cluster.AllocationName(a.JobID(), a.TaskGroup, int(a.Index))
		}
	}
	for i := range p.plan.Places {
		if place := &p.plan.Places[i]; place.NodeID == node && keeps(p.in.Job.Group(place.TaskGroup), place.Index) {
			return cluster.AllocationName(p.in.Job.ID, place.TaskGroup, int(place.Index))
		}
	}
	return ""
}
