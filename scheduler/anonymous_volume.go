// This file keeps a replica on the node that has its anonymous volumes.
//
// Nodes report a volume only once it has been written to, and with a delay. So an update stays on its
// node even if no data is known. That node holds a surge allocation back if it finds data, and reports
// it, which stops the old allocation.

package scheduler

import "github.com/cluster/cluster/cluster"

// hasAnonymousData reports whether the allocation has written to an anonymous volume. It must then
// stop before its replacement starts.
func (p *planner) hasAnonymousData(a *cluster.Allocation) bool {
	i := p.node(a.NodeID)
	return i >= 0 && p.nodes[i].HasAnonymousData(a.ID)
}

// isAnonymousVolumeUpdate reports whether the request updates a group with anonymous volumes, rather
// than moving it.
func (p *planner) isAnonymousVolumeUpdate(g *cluster.TaskGroup, a *placementRequest) bool {
	old := a.previous
	return old != nil && p.live(old) && !p.current(old) && p.drainingNode(old) == nil && g.HasAnonymousVolumes()
}

// anonymousVolumeNode returns the node on which the request fits and finds its newest data, or -1.
func (p *planner) anonymousVolumeNode(r *ranker, a *placementRequest) int {
	if !r.group.HasAnonymousVolumes() {
		return -1
	}
	if old := a.previous; old != nil && (p.isAnonymousVolumeUpdate(r.group, a) || p.hasAnonymousData(old)) {
		if i := p.node(old.NodeID); i >= 0 && r.scorers[i] != 0 {
			return i
		}
	}
	best, usedAt := -1, int64(0)
	for _, i := range p.nodesWithAnonymousVolumes() {
		for k := range p.nodes[i].AnonymousVolumes {
			v := &p.nodes[i].AnonymousVolumes[k]
			if v.BelongsTo(a.job.Key(), r.group.Name, a.index) && r.scorers[i] != 0 && (best < 0 || v.UsedAt > usedAt) {
				best, usedAt = i, v.UsedAt
			}
		}
	}
	return best
}

func (p *planner) nodesWithAnonymousVolumes() []int {
	if p.anonymousNodes == nil {
		p.anonymousNodes = []int{}
		for i := range p.nodes {
			if len(p.nodes[i].AnonymousVolumes) > 0 {
				p.anonymousNodes = append(p.anonymousNodes, i)
			}
		}
	}
	return p.anonymousNodes
}
