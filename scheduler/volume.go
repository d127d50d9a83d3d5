package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// volumeIndex is what the planner knows of volumes beside those in the nodes' configurations.
type volumeIndex struct {
	byName    map[string][]*cluster.Volume // by name
	claims    map[claimKey]*cluster.VolumeClaim
	locations map[string]volumeLocation // by the name of a volume to which nobody is bound
}

// claimKey is what an instance may be bound to.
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

// exclusive reports whether an instance is to have the volume to itself, because it asks to or because the volume was made so.
func (s *volumeIndex) exclusive(r *cluster.VolumeRequest, index int32) bool {
	if r.ReadOnly || r.Alone() {
		return r.Alone()
	}
	return slices.ContainsFunc(s.byName[r.Of(int(index))], (*cluster.Volume).Alone)
}

// sticky reports whether an instance that used the volume once uses that one alone from then on, and not another of its name.
func (s *volumeIndex) sticky(r *cluster.VolumeRequest, index int32) bool {
	return r.Sticky || s.exclusive(r, index)
}

// onNode is the volume of that name which an instance would get on the node: its ID, zero if it stands in the configuration, which goes first.
func (s *volumeIndex) onNode(n *cluster.Node, name string) (id cluster.ID, readOnly, exists bool) {
	if v, exists := n.HostVolume(name); exists {
		return cluster.ID{}, v.ReadOnly, true
	}
	for _, v := range s.byName[name] {
		if v.NodeID == n.ID && v.State == cluster.VolumeReady {
			return v.ID, false, true
		}
	}
	return cluster.ID{}, false, false
}

// claim is what the instance is bound to, nil if it may have any volume of the name.
func (p *planner) claim(g *cluster.TaskGroup, index int32, request *cluster.VolumeRequest) *cluster.VolumeClaim {
	if !p.volumes.sticky(request, index) {
		return nil
	}
	return p.volumes.claims[claimKey{g.Name, index, request.Of(int(index))}]
}

// claimNode is the node that has what the claim is on.
func (p *planner) claimNode(c *cluster.VolumeClaim) cluster.ID {
	for _, v := range p.volumes.byName[c.VolumeName] {
		if v.ID == c.VolumeID {
			return v.NodeID
		}
	}
	return c.NodeID
}

// volumeRejects is why the node cannot give the group's instance of that index its volumes, "" if it can. It decides where instances may begin, not
// whether those that run may stay: they have their folders.
func (p *planner) volumeRejects(g *cluster.TaskGroup, index int32, n *cluster.Node) string {
	if len(g.Volumes) == 0 {
		return ""
	}
	for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
		request := g.Volumes[name]
		source := request.Of(int(index))
		id, readOnly, exists := p.volumes.onNode(n, source)
		if c := p.claim(g, index, request); c != nil && (!exists || id != c.VolumeID || n.ID != p.claimNode(c)) {
			return p.claimedElsewhere(c, n)
		}
		switch {
		case !exists:
			return cmp.Or(p.locateVolume(source).reason, cluster.NoVolume(source))
		case readOnly && !request.ReadOnly:
			return fmt.Sprintf("host volume %q is read-only on the node, but the group requests write access", source)
		}
		if at := slices.IndexFunc(p.volumes.byName[source], func(v *cluster.Volume) bool { return v.ID == id }); at >= 0 {
			if reason := p.volumes.byName[source][at].Refuses(request); reason != "" {
				return reason
			}
		}
	}
	for i := range g.Tasks {
		t := &g.Tasks[i]
		if len(t.VolumeMounts) > 0 && n.Attributes["driver."+t.Driver+"."+cluster.AttributeVolumes] == "" {
			return fmt.Sprintf("driver %q cannot mount volumes on the node: raw_exec requires an agent that runs as root", t.Driver)
		}
	}
	return ""
}

// claimedElsewhere says where the data is that the instance used before, and why it cannot have it on this node.
func (p *planner) claimedElsewhere(c *cluster.VolumeClaim, n *cluster.Node) string {
	home := p.claimNode(c)
	if n.ID == home {
		return cluster.AwaitedVolume(c.VolumeName, n.Name, ", which no longer offers it", true)
	}
	name, why := p.nodeAvailability(home)
	return cluster.AwaitedVolume(c.VolumeName, name, why, true)
}

// nodeAvailability is what a node is called and why it takes nothing, "" if it does.
func (p *planner) nodeAvailability(id cluster.ID) (name, why string) {
	at := p.node(id)
	if at < 0 {
		return id.Short(), ", which is gone"
	}
	return p.nodes[at].Name, p.nodes[at].Standing()
}

// volumeLocation are where the volumes of a name are.
type volumeLocation struct {
	reason string // for which a node without one is left out; "" if there is none anywhere
	open   bool   // a node that has one takes work
}

// locateVolume looks for the volumes of that name, to which nobody is bound.
func (p *planner) locateVolume(name string) volumeLocation {
	if w, known := p.volumes.locations[name]; known {
		return w
	}
	var w volumeLocation
	for _, v := range p.volumes.byName[name] {
		if v.State == cluster.VolumePending {
			w.reason = cluster.UnmadeVolume(name)
		}
		if v.State == cluster.VolumeReady && p.node(v.NodeID) < 0 {
			node, why := p.nodeAvailability(v.NodeID)
			w.reason = cluster.AwaitedVolume(name, node, why, false)
		}
	}
	for i := range p.nodes {
		n := p.nodes[i].Node
		if _, _, exists := p.volumes.onNode(n, name); !exists {
			continue
		}
		node, why := p.nodeAvailability(n.ID)
		switch {
		case why == "" && w.open:
			w.reason = fmt.Sprintf("host volume %q is on other nodes", name)
		case why == "" || !w.open:
			w.reason, w.open = cluster.AwaitedVolume(name, node, why, false), why == ""
		}
	}
	if w.reason == "" && p.forceDeleted(name) {
		w.reason = cluster.DeletedVolume(name)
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

// waitsForNodeReason is the reason for which the group's instance waits for this very node, which takes nothing; "" if it does not.
func (p *planner) waitsForNodeReason(g *cluster.TaskGroup, index int32, n *cluster.Node) string {
	for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
		request := g.Volumes[name]
		source := request.Of(int(index))
		if c := p.claim(g, index, request); c != nil && p.claimNode(c) == n.ID {
			_, why := p.nodeAvailability(n.ID)
			return cluster.AwaitedVolume(source, n.Name, why, true)
		} else if _, _, exists := p.volumes.onNode(n, source); c == nil && exists {
			if w := p.locateVolume(source); !w.open {
				return w.reason
			}
		}
	}
	return ""
}

// newClaims are the volumes to which an instance is to be bound that is placed on the node, but for those to which it is.
func (p *planner) newClaims(g *cluster.TaskGroup, index int32, n *cluster.Node) (all map[string]cluster.ID) {
	if p.in.Job.OnEveryNode() {
		return nil
	}
	for _, request := range g.Volumes {
		if !p.volumes.sticky(request, index) || p.claim(g, index, request) != nil {
			continue
		}
		if all == nil {
			all = map[string]cluster.ID{}
		}
		source := request.Of(int(index))
		all[source], _, _ = p.volumes.onNode(n, source)
	}
	return all
}

// perAllocNeeds reports whether the group's instances differ in what they need of a node.
func (p *planner) perAllocNeeds(g *cluster.TaskGroup) bool {
	for _, request := range g.Volumes {
		if request.PerAlloc || p.volumes.sticky(request, 0) && len(p.volumes.claims) > 0 {
			return true
		}
	}
	return false
}

// exclusiveVolumeReason is the reason for which a node that has an instance of the group takes no other, "" if instances may live side by side.
func (p *planner) exclusiveVolumeReason(g *cluster.TaskGroup) string {
	for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
		if request := g.Volumes[name]; !request.PerAlloc && p.volumes.exclusive(request, 0) {
			return cluster.TakenVolume(request.Source, "")
		}
	}
	return ""
}

// volumeConflict is that reason for a node where an instance of another group or job has a volume, "" if none has. Of the job's own what is to end does not
// count: on its node, the next begins after it.
func (p *planner) volumeConflict(g *cluster.TaskGroup, index int32, node cluster.ID) string {
	for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
		request := g.Volumes[name]
		if request.ReadOnly {
			continue
		}
		volume, alone := request.Of(int(index)), p.volumes.exclusive(request, index)
		holder := p.siblingWriter(g, node, volume, alone)
		if holder == "" && p.in.VolumeHolder != nil {
			holder = p.in.VolumeHolder(node, volume, alone)
		}
		if holder != "" {
			return cluster.TakenVolume(volume, holder)
		}
	}
	return ""
}

// siblingWriter is an instance of another group of the job that writes to the volume on the node, where one of both is to be alone; "" if there is none.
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
