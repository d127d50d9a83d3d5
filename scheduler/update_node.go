// This file keeps an allocation on its node when its job is updated.

package scheduler

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// bestOrPreviousNode returns the best node for the request, or -1 if it fits nowhere.
//
// The spread algorithm would send most updates to another node, which is slightly emptier, and so
// change the address of their published ports. An update therefore stays on its node, unless the best
// one has fewer allocations of the group, or the job's affinities or spreads prefer it. A surge also
// leaves a node that lacks the memory for both allocations.
func (p *planner) bestOrPreviousNode(r *ranker, a *placementRequest, role cluster.Role) int {
	avoid, old := p.penaltyNodes(a), a.previous
	best := r.best(avoid)
	if !r.emptiest || best < 0 || old == nil || p.current(old) || a.keepVersion || a.failed != nil {
		return best
	}
	home := p.node(old.NodeID)
	if home < 0 || home == best || r.scorers[home] == 0 || slices.Contains(avoid, home) {
		return best
	}
	if role.Beside() && p.live(old) {
		if r.lowOnMemory(home) && !r.lowOnMemory(best) {
			return best
		}
		r.changed(home, -1) // the old allocation leaves afterwards
		defer r.changed(home, 1)
	}
	if r.peers[best] < r.peers[home] || r.boost(best) > r.boost(home) || r.affinity != nil && r.affinity[best] > r.affinity[home] {
		return best
	}
	return home
}
