package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Instances stay where they are when nodes join or come back: nothing is moved that runs well. Who wants them spread more evenly asks for it, and an
// evaluation for that moves them as a drain does: the new instance beside the old one where both can live, no more at a time than migrate.max_parallel, and
// the next when those are healthy. Until it is over, each such evaluation leaves the next one, so that any leader goes on with it.
//
// One move at a time is looked for, the one that gains most, and only such that gain something: a value of the group's spread that has too little, then
// fewer instances of the group on one node, then less of a node in use. As each instance moves once at most, it comes to an end.
//
// What has its data on its node stays, and so does a group whose rollout goes on, or in which a moved instance did not become healthy.

const (
	// rebalanceInterval is between two looks whether those that were moved are healthy.
	rebalanceInterval = 2 * time.Second
	// rebalanceHealthTimeout is how long is waited for the health of one, where nobody says that it is ill.
	rebalanceHealthTimeout = 15 * time.Minute
	// minLoadGain is how much less, of 1, a node has to be in use with an instance than the one from which that comes: for less nothing is moved.
	minLoadGain = 0.1
	// maxSourceNodes is how many nodes are looked at to move something from, the fullest.
	maxSourceNodes = 64
	// MostMoves is how many moves of a job are listed in advance.
	MostMoves = 100
)

// rebalancedPrefix stands before the reason where it is why an instance was stopped.
const rebalancedPrefix = "rebalanced: "

// Move is an instance that goes to another node.
type Move = cluster.Move

// Moves are the moves that would spread the job's instances more evenly, the first MostMoves, in their order; stays says for groups that keep their nodes
// why. The input is that of Drain.
func Moves(in Input) (moves []Move, stays map[string]string) {
	stays = map[string]string{}
	if in.Job == nil || in.Job.Stop || in.Job.Type != cluster.JobTypeService {
		return nil, stays
	}
	in.Eval = &cluster.Evaluation{Namespace: in.Job.Namespace, JobID: in.Job.ID, TriggeredBy: cluster.TriggerRebalance, NodeModifyIndex: in.SnapshotIndex}
	p := newPlanner(in)
	defer p.close()
	p.listMovesOnly = true
	p.run()
	for i := range p.groups {
		w := &p.groups[i]
		if why := p.rebalanceSkipReason(w); why != "" {
			stays[w.group.Name] = why
			continue
		}
		for _, next := range p.rebalanceMoves(w, MostMoves-len(moves)) {
			a := next.previous
			home := p.node(a.NodeID)
			p.nodes[home], p.nodes[next.node] = p.nodes[home].Minus(a), p.nodes[next.node].With(&Placement{Needs: a.Group().Resources()})
			moves = append(moves, Move{AllocID: a.ID, Name: a.Name(), TaskGroup: a.TaskGroup, JobID: a.JobID(), Namespace: a.Namespace(), FromID: a.NodeID, From: a.NodeName,
				ToID: p.nodes[next.node].ID, To: p.nodes[next.node].Name, Why: strings.TrimPrefix(next.reason, rebalancedPrefix)})
		}
	}
	return moves, stays
}

// isRebalance reports whether the evaluation is to spread instances.
func (p *planner) isRebalance() bool {
	return p.in.Eval.TriggeredBy == cluster.TriggerRebalance && p.in.Job.Type == cluster.JobTypeService
}

// rebalanceSkipReason says why the group's instances are not moved now, "" if they may be.
func (p *planner) rebalanceSkipReason(w *groupState) string {
	if why := w.group.Bound(); why != "" {
		return why
	}
	if migrateStrategy(w.group).MaxParallel == 0 {
		return "its migrate block has max_parallel = 0"
	}
	if d := p.rollout.deployment; d != nil && d.Active() {
		return "a deployment is in progress"
	}
	for i := range w.slots {
		if w.slots[i].failedReplacement != nil || w.slots[i].surge != nil && w.slots[i].surge.Health == cluster.HealthUnhealthy {
			return "an allocation was unhealthy after being moved"
		}
	}
	return ""
}

// startRebalanceMoves begins the moves of the group that may begin now.
func (p *planner) startRebalanceMoves(w *groupState) {
	if !p.isRebalance() || p.listMovesOnly {
		return
	}
	for i := range w.slots {
		if s := &w.slots[i]; s.surge != nil && s.surge.Health == cluster.HealthUnhealthy && p.live(s.surge) && p.live(s.alloc) && p.current(s.alloc) {
			p.stop(s.surge, "unhealthy after being moved")
		}
	}
	if p.rebalanceSkipReason(w) != "" || len(w.unplaced) > 0 {
		return
	}
	p.place(w, p.rebalanceMoves(w, p.migrationBudget(w)))
	w.unplaced = nil // what cannot go stays where it is, and waits for nothing
}

// continueRebalance leaves an evaluation that goes on with the moves, if there is something to go on with.
func (p *planner) continueRebalance() {
	if !p.isRebalance() || p.listMovesOnly {
		return
	}
	inProgress := len(p.plan.Places) > 0
	for i := range p.groups {
		w := &p.groups[i]
		if p.rebalanceSkipReason(w) != "" {
			continue
		}
		for j := range w.slots {
			a := w.slots[j].alloc
			inProgress = inProgress || w.slots[j].surge != nil || a != nil && p.live(a) && p.moved(a) && a.Health == cluster.HealthUnknown && p.in.Now.UnixNano()-a.CreateTime < int64(rebalanceHealthTimeout)
		}
	}
	if !inProgress {
		return
	}
	if slices.ContainsFunc(p.in.Evals, func(e *cluster.Evaluation) bool {
		return e.TriggeredBy == cluster.TriggerRebalance && e.Status == cluster.EvalPending && e.NodeModifyIndex == p.in.Eval.NodeModifyIndex
	}) { // of a plan that was carried out in part
		return
	}
	next := p.newEval(cluster.TriggerRebalance, cluster.EvalPending)
	next.NodeModifyIndex = p.in.Eval.NodeModifyIndex
	next.WaitUntil, next.StatusDescription = p.in.Now.Add(rebalanceInterval).UnixNano(), "rebalancing continues once the moved allocations are healthy"
	p.plan.Evals = append(p.plan.Evals, next)
}

// moved reports whether the instance has come since somebody asked to spread them.
func (p *planner) moved(a *cluster.Allocation) bool { return a.CreateIndex > p.in.Eval.NodeModifyIndex }

// rebalanceMoves are at most so many moves, each the one that gains most after those before it. Nothing of the planner is changed.
func (p *planner) rebalanceMoves(w *groupState, limit int) []placementRequest {
	before := slices.Clone(p.nodes)
	defer copy(p.nodes, before)
	for i := range p.groups {
		if other := &p.groups[i]; other != w {
			for _, a := range p.departing(other) {
				p.nodes[p.node(a.NodeID)] = p.nodes[p.node(a.NodeID)].Minus(a)
			}
		}
	}
	r := newRanker(p, p.in.Job, w.group, 1, 0)
	for _, a := range p.departing(w) {
		home := p.node(a.NodeID)
		p.nodes[home] = p.nodes[home].Minus(a)
		r.changed(home, -1)
	}
	at := map[int][]*slot{} // by node, what may be moved from there
	for i := range w.slots {
		s := &w.slots[i]
		if a := s.alloc; a != nil && s.surge == nil && s.outgoing == nil && p.live(a) && !p.unknown(a) && p.current(a) && healthy(a) && !p.moved(a) && p.drainingNode(a) == nil {
			node := p.node(a.NodeID)
			at[node] = append(at[node], s)
		}
	}
	var requests []placementRequest
	for len(requests) < limit {
		best := moveGain{}
		for _, home := range p.sourceNodes(r, at) {
			if g := p.bestMove(r, home, at[home][len(at[home])-1].alloc); g.betterThan(best) {
				best = g
			}
		}
		if best.why == "" {
			break
		}
		list := at[best.from]
		s := list[len(list)-1]
		at[best.from] = list[:len(list)-1]
		p.nodes[best.from] = p.nodes[best.from].Minus(s.alloc)
		r.changed(best.from, -1)
		p.nodes[best.to] = p.nodes[best.to].With(&Placement{Needs: r.need})
		r.changed(best.to, 1)
		requests = append(requests, placementRequest{index: s.index, node: best.to, job: p.in.Job, previous: s.alloc, reason: rebalancedPrefix + best.why, reschedules: s.alloc.Details().Reschedules})
	}
	return requests
}

// departing are the instances of the group that give up their place to one beside them, which has begun or is about to.
func (p *planner) departing(w *groupState) (all []*cluster.Allocation) {
	for i := range w.slots {
		a := w.slots[i].alloc
		if a == nil || !p.live(a) || p.node(a.NodeID) < 0 {
			continue
		}
		if w.slots[i].surge != nil || slices.ContainsFunc(p.plan.Places, func(next Placement) bool { return next.Role.Beside() && next.Previous == a.ID }) {
			all = append(all, a)
		}
	}
	return all
}

// sourceNodes are the nodes from which something may be moved, those first that have most of it.
func (p *planner) sourceNodes(r *ranker, at map[int][]*slot) []int {
	var homes []int
	for node, slots := range at {
		if len(slots) > 0 {
			homes = append(homes, node)
		}
	}
	slices.SortFunc(homes, func(a, b int) int {
		switch {
		case r.peers[a] != r.peers[b]:
			return int(r.peers[b] - r.peers[a])
		case p.nodeLoad(a) > p.nodeLoad(b):
			return -1
		case p.nodeLoad(a) < p.nodeLoad(b):
			return 1
		}
		return a - b
	})
	return homes[:min(len(homes), maxSourceNodes)]
}

// nodeLoad is the share of the node that is taken, of what it has least of.
func (p *planner) nodeLoad(node int) float64 {
	n := &p.nodes[node]
	total, free := n.Schedulable(), n.free()
	return 1 - min(fraction(free.CPU, total.CPU), fraction(free.MemoryMB, total.MemoryMB))
}

// moveGain is what a move brings. The zero value is none.
type moveGain struct {
	from, to int
	spread   float64 // more for the group's spread
	peers    int32   // fewer instances of the group on one node
	load     float64 // less of a node in use
	why      string
}

// betterThan reports whether the move is better than another.
func (g moveGain) betterThan(than moveGain) bool {
	switch {
	case g.why == "" || than.why == "":
		return g.why != ""
	case g.spread != than.spread:
		return g.spread > than.spread
	case g.peers != than.peers:
		return g.peers > than.peers
	}
	return g.load > than.load
}

// bestMove is where the instance would do most for an even spread, nowhere if it is well where it is.
func (p *planner) bestMove(r *ranker, home int, a *cluster.Allocation) moveGain {
	before, used := p.nodes[home], p.nodeLoad(home)
	p.nodes[home] = before.Minus(a)
	r.changed(home, -1)
	defer func() {
		p.nodes[home] = before
		r.changed(home, 1)
	}()
	best := moveGain{}
	for node, parts := range r.scorers {
		if parts == 0 || node == home || r.affinity != nil && r.affinity[node] < r.affinity[home] {
			continue
		}
		g := moveGain{from: home, to: node, spread: r.boost(node) - r.boost(home), peers: r.peers[home] - r.peers[node]}
		was := p.nodes[node]
		p.nodes[node] = was.With(&Placement{Needs: r.need})
		g.load = used - p.nodeLoad(node)
		p.nodes[node] = was
		if -1e-6 < g.spread && g.spread < 1e-6 {
			g.spread = 0
		}
		name := p.nodes[node].Name
		switch {
		case g.spread > 0:
			g.why = fmt.Sprintf("the group's spread prefers node %s", name)
		case g.spread < 0 || g.peers < 0:
			continue
		case g.peers > 0:
			g.why = fmt.Sprintf("node %s has fewer allocations of the group", name)
		case g.load >= minLoadGain:
			g.why = fmt.Sprintf("node %s has more free capacity", name)
		default:
			continue
		}
		if g.betterThan(best) {
			best = g
		}
	}
	return best
}
