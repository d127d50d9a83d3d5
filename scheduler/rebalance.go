package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// This file rebalances a service's allocations over the nodes.
//
// Healthy allocations never move by themselves when nodes join or return. A user requests a
// rebalance, and its evaluation moves allocations as a drain does: with overlap where possible, at
// most migrate.max_parallel at a time, and continuing once those are healthy. Each evaluation
// creates the next until the rebalance is done, so any leader can continue it.
//
// Moves are chosen greedily, and only if they gain something. In order of importance, a move
// improves the group's spread, reduces the group's allocations on one node, or reduces a node's
// load. Each allocation moves at most once, so the process terminates.
//
// Allocations with data on their node stay. So does a group with an active deployment, or in which
// a moved allocation became unhealthy.
//
// An evaluation with a NodeID only returns allocations to that node; see maintenance.go.

const (
	// rebalanceInterval is the time between checks of whether the moved allocations are healthy.
	rebalanceInterval = 2 * time.Second
	// rebalanceHealthTimeout limits the wait for an allocation whose health is still unknown.
	rebalanceHealthTimeout = 15 * time.Minute
	// minLoadGain is the smallest reduction in node load, from 0 to 1, that justifies a move.
	minLoadGain = 0.1
	// maxSourceNodes limits the nodes, fullest first, that are considered as the source of a move.
	maxSourceNodes = 64
	// MaxMoves limits the moves of a job that are listed in advance.
	MaxMoves = 100
)

// rebalancedPrefix starts the description of an allocation that a rebalance stopped.
const rebalancedPrefix = "rebalanced: "

// unhealthyAfterMove is the description of a surge allocation whose move is abandoned.
const unhealthyAfterMove = "unhealthy after being moved"

// Move is an allocation that a rebalance moves to another node.
type Move = cluster.Move

// Moves returns, in order, the first MaxMoves moves that would balance the job's allocations.
// stays holds the reason for each group that is skipped. The input is as for Drain.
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
		for _, next := range p.rebalanceMoves(w, MaxMoves-len(moves)) {
			a := next.previous
			home := p.node(a.NodeID)
			p.nodes[home], p.nodes[next.node] = p.nodes[home].Minus(a), p.nodes[next.node].With(&Placement{Needs: a.Group().Resources()})
			moves = append(moves, Move{AllocID: a.ID, Name: a.Name(), TaskGroup: a.TaskGroup, JobID: a.JobID(), Namespace: a.Namespace(), FromID: a.NodeID, From: a.NodeName,
				ToID: p.nodes[next.node].ID, To: p.nodes[next.node].Name, Why: next.moveGain})
		}
	}
	return moves, stays
}

// isRebalance reports whether the evaluation is a rebalance of a service job.
func (p *planner) isRebalance() bool {
	return p.in.Eval.TriggeredBy == cluster.TriggerRebalance && p.in.Job.Type == cluster.JobTypeService
}

// isRebalancing reports whether this evaluation, or one that is pending, is a rebalance.
func (p *planner) isRebalancing() bool {
	return p.isRebalance() || hasPendingRebalance(p.in)
}

func hasPendingRebalance(in Input) bool {
	return slices.ContainsFunc(in.Evals, func(e *cluster.Evaluation) bool {
		return e.Status == cluster.EvalPending && e.TriggeredBy == cluster.TriggerRebalance
	})
}

// rebalanceSkipReason returns why the group's allocations cannot be moved now, or "".
func (p *planner) rebalanceSkipReason(w *groupState) string {
	if why := w.group.PinnedReason(); why != "" {
		return why
	}
	if migrateStrategy(w.group).MaxParallel == 0 {
		return "its migrate block has max_parallel = 0"
	}
	if d := p.rollout.deployment; d != nil && d.Active() {
		return "a deployment is in progress"
	}
	for i := range w.slots {
		if a := w.slots[i].alloc; a != nil && p.hasAnonymousData(a) {
			return "it has data in an anonymous volume"
		}
		if w.slots[i].failedReplacement != nil || w.slots[i].surge != nil && w.slots[i].surge.Health == cluster.HealthUnhealthy {
			return "an allocation was unhealthy after being moved"
		}
	}
	return ""
}

// startRebalanceMoves places the group's moves that may start now.
func (p *planner) startRebalanceMoves(w *groupState) {
	if !p.isRebalance() || p.listMovesOnly {
		return
	}
	for i := range w.slots {
		if s := &w.slots[i]; s.surge != nil && s.surge.Health == cluster.HealthUnhealthy && p.live(s.surge) && p.live(s.alloc) && p.current(s.alloc) {
			p.stop(s.surge, unhealthyAfterMove)
		}
	}
	if p.rebalanceSkipReason(w) != "" || len(w.unplaced) > 0 {
		return
	}
	if p.in.Eval.NodeID.IsZero() {
		p.place(w, p.rebalanceMoves(w, p.migrationBudget(w)))
	} else {
		p.placeReturns(w)
	}
	w.unplaced = nil // an allocation that cannot move stays, and does not wait for capacity
}

// continueRebalance creates the next evaluation if moves are still in progress.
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
	}) { // left by a partly applied plan
		return
	}
	next := p.newEval(cluster.TriggerRebalance, cluster.EvalPending)
	next.NodeID, next.NodeModifyIndex = p.in.Eval.NodeID, p.in.Eval.NodeModifyIndex
	next.WaitUntil, next.StatusDescription = p.in.Now.Add(rebalanceInterval).UnixNano(), "rebalancing continues once the moved allocations are healthy"
	p.plan.Evals = append(p.plan.Evals, next)
}

// moved reports whether the allocation was created since the rebalance was requested.
func (p *planner) moved(a *cluster.Allocation) bool { return a.CreateIndex > p.in.Eval.NodeModifyIndex }

// rebalanceMoves returns at most limit moves, each the best after those before it. It leaves the
// planner unchanged.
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
	at := map[int][]*slot{} // movable slots by node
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
		requests = append(requests, placementRequest{index: s.index, node: best.to, job: p.in.Job, previous: s.alloc,
			reason: rebalancedPrefix + best.why, moveGain: best.why, reschedules: s.alloc.Details().Reschedules})
	}
	return requests
}

// departing returns the group's allocations that a placed or planned surge allocation will replace.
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

// sourceNodes returns the nodes with movable allocations, those with the most first.
func (p *planner) sourceNodes(r *ranker, at map[int][]*slot) []int {
	var homes []int
	for node, slots := range at {
		if len(slots) > 0 {
			homes = append(homes, node)
		}
	}
	slices.SortFunc(homes, func(a, b int) int {
		return cmp.Or(cmp.Compare(r.peers[b], r.peers[a]), cmp.Compare(p.nodeLoad(b), p.nodeLoad(a)), a-b)
	})
	return homes[:min(len(homes), maxSourceNodes)]
}

// nodeLoad returns the used fraction of the node's CPU or memory, whichever is higher.
func (p *planner) nodeLoad(node int) float64 {
	n := &p.nodes[node]
	total, free := n.Schedulable(), n.free()
	return 1 - min(fraction(free.CPU, total.CPU), fraction(free.MemoryMB, total.MemoryMB))
}

// moveGain is the benefit of a move. The zero value means no move.
type moveGain struct {
	from, to int
	spread   float64 // increase in the spread boost
	peers    int32   // reduction in the group's allocations per node
	load     float64 // reduction in node load
	why      string
}

// betterThan reports whether the move gains more than another.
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

// bestMove returns the best move for the allocation, or the zero value if none gains anything.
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
		if parts == 0 || node == home || r.lowOnMemory(node) || r.affinity != nil && r.affinity[node] < r.affinity[home] {
			continue
		}
		g := moveGain{from: home, to: node, spread: r.boost(node) - r.boost(home), peers: r.peers[home] - r.peers[node]}
		was := p.nodes[node]
		idle := p.nodeLoad(node)
		p.nodes[node] = was.With(&Placement{Needs: r.need})
		busy := p.nodeLoad(node)
		p.nodes[node], g.load = was, used-busy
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
		case g.load >= minLoadGain,
			r.emptiest && g.load > max(busy-idle, used-p.nodeLoad(home))/2: // small reservations never reach minLoadGain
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
