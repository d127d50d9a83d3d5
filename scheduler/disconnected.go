package scheduler

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// This file handles allocations on disconnected or down nodes.
//
// By default, an allocation on a node that the leader has marked down is lost immediately and
// permanently: if the node returns, it stops the allocation. If the group has a disconnect block,
// the allocation becomes unknown first:
//
//   - With lost_after, it is replaced immediately and becomes lost after that time. If the node
//     returns earlier, two copies can run, and reconcile selects the one to keep.
//   - With stop_on_client_after, it is neither lost nor replaced until its node has certainly
//     killed it.
//   - With replace = false, it keeps its slot, even once it is lost.
//
// Without a disconnect block, it is also unknown while a volume ties it to that node. It cannot run
// elsewhere, so keeping it lets the node continue it after returning.

// fenceMargin is how much longer than stop_on_client_after the leader waits, to allow for the kill
// itself and for clock drift.
func fenceMargin(after time.Duration) time.Duration { return 2*time.Second + after/500 }

// handleDisconnected decides about allocations on nodes that are not alive or no longer exist.
func (p *planner) handleDisconnected() {
	stopped := p.in.Job == nil || p.in.Job.Stop
	for _, a := range p.in.Allocs {
		if !a.Occupies() || p.reachable(a) {
			continue
		}
		i := p.node(a.NodeID)
		switch {
		case stopped || i < 0 || a.ServerTerminal():
		case a.Group().WaitsForNode():
			if p.keepUnknown(a, p.nodes[i].Silent) {
				continue
			}
		case p.isTiedToNode(a):
			p.newlyUnknown[a.ID] = a.ClientStatus != cluster.ClientUnknown
			continue
		}
		p.markLost(a, fmt.Sprintf("node %s was lost", a.NodeName))
	}
}

// isTiedToNode reports whether the allocation's data exists only on its unreachable node, so that
// it cannot be replaced. On a draining node it has to stop anyway, except during maintenance.
func (p *planner) isTiedToNode(a *cluster.Allocation) bool {
	i := p.node(a.NodeID)
	if i < 0 || p.in.Job.IsSystem() || p.nodes[i].DrainStrategy != nil && !p.nodes[i].InMaintenance {
		return false
	}
	return p.awaitsMaintenance(a) || p.waitsForNodeReason(a.Group(), a.Index, p.nodes[i].Node) != nil
}

// reachable reports whether the allocation's node exists and is alive.
func (p *planner) reachable(a *cluster.Allocation) bool {
	i := p.node(a.NodeID)
	return i >= 0 && p.nodes[i].Alive()
}

func (p *planner) markLost(a *cluster.Allocation, why string) {
	p.plan.Stops = append(p.plan.Stops, Stop{ID: a.ID, Description: why, Lost: true})
	p.stopped[a.ID] = true
}

// keepUnknown keeps an allocation on an unreachable node unknown. It returns false once the
// allocation should be marked lost.
func (p *planner) keepUnknown(a *cluster.Allocation, silent time.Duration) bool {
	d := a.Group().Disconnect
	first := a.ClientStatus != cluster.ClientUnknown
	followupID := a.Details().FollowupEvalID
	waits := !first && p.isEvalPending(followupID)
	left := time.Duration(0) // until the follow-up evaluation; 0: wait indefinitely
	switch {
	case d.StopOnClientAfter > 0:
		// Only the leader's own timer is trusted, not other clocks or stored timestamps.
		if left = d.StopOnClientAfter + fenceMargin(d.StopOnClientAfter) - silent; left <= 0 {
			return false
		}
	case d.LostAfter > 0:
		if left = d.LostAfter; !first && !waits && !followupID.IsZero() {
			return false
		}
	}
	if first {
		p.newlyUnknown[a.ID] = true
	}
	if left > 0 && !waits {
		p.pendingLost = append(p.pendingLost, followup{a.ID, p.in.Now.Add(left)})
	}
	return true
}

// isEvalPending reports whether another evaluation with that ID is still unfinished.
func (p *planner) isEvalPending(id cluster.ID) bool {
	return id != p.in.Eval.ID && slices.ContainsFunc(p.in.Evals, func(e *cluster.Evaluation) bool { return e.ID == id && !e.Done() })
}

// isDisconnectTimeout reports whether the evaluation with that ID waits for disconnected nodes.
func (p *planner) isDisconnectTimeout(id cluster.ID) bool {
	return slices.ContainsFunc(p.in.Evals, func(e *cluster.Evaluation) bool {
		return e.ID == id && e.TriggeredBy == cluster.TriggerMaxDisconnect
	})
}

// unknown reports whether a live allocation's status is unknown, including by this plan.
func (p *planner) unknown(a *cluster.Allocation) bool {
	return p.live(a) && (a.ClientStatus == cluster.ClientUnknown || p.newlyUnknown[a.ID])
}

// replaceableWhenUnknown reports whether an unknown allocation of the group may be replaced.
func replaceableWhenUnknown(g *cluster.TaskGroup) bool {
	return g.Disconnect == nil || g.Disconnect.Replace && g.Disconnect.StopOnClientAfter == 0
}

// yieldsSlot reports whether the allocation is unknown and gives up its slot. It does not if it has
// replace = false, waits to be fenced or for a maintenance, or its node is back and about to report.
func (p *planner) yieldsSlot(a *cluster.Allocation) bool {
	if !p.unknown(a) || !replaceableWhenUnknown(a.Group()) || p.awaitsMaintenance(a) && !p.isReplaced(a) {
		return false
	}
	return !p.reachable(a) || p.isReplaced(a)
}

// superseded reports whether the allocation failed while it was unknown and a replacement ran.
func (p *planner) superseded(a *cluster.Allocation) bool {
	return !p.live(a) && !p.done(a) && p.isReplaced(a)
}

// lostWithoutReplacement reports whether a lost allocation of the newest version keeps its slot
// because of replace = false. That lasts until its node returns and stops it.
func (p *planner) lostWithoutReplacement(a *cluster.Allocation) bool {
	return (p.stopped[a.ID] || a.ClientStatus == cluster.ClientLost) && a.Group().Unique() && p.current(a) &&
		!p.isReplaced(a) && p.node(a.NodeID) >= 0 && !p.reachable(a)
}

// finishDisconnected adds the newly unknown allocations and their follow-up evaluations to the
// plan, and cancels follow-ups for nodes that have returned.
func (p *planner) finishDisconnected() {
	for _, a := range p.in.Allocs {
		if p.newlyUnknown[a.ID] && !p.stopped[a.ID] {
			p.plan.Unknown = append(p.plan.Unknown, a.ID)
		}
	}
	p.pendingLost = slices.DeleteFunc(p.pendingLost, func(d followup) bool { return p.stopped[d.id] })
	p.followups(p.pendingLost, cluster.TriggerMaxDisconnect, "waiting for disconnected nodes")
	for _, e := range p.in.Evals {
		if e.TriggeredBy != cluster.TriggerMaxDisconnect || e.Status != cluster.EvalPending || e.ID == p.in.Eval.ID {
			continue
		}
		if !slices.ContainsFunc(p.in.Allocs, func(a *cluster.Allocation) bool { return p.unknown(a) && a.Details().FollowupEvalID == e.ID }) {
			idle := *e
			idle.Status, idle.StatusDescription = cluster.EvalCanceled, "no longer waiting for a node"
			p.plan.Evals = append(p.plan.Evals, idle)
		}
	}
}

// preferred returns the allocation to keep when a reconnected one and its replacement both run.
func (p *planner) preferred(d *cluster.DisconnectStrategy, original, replacement *cluster.Allocation) *cluster.Allocation {
	if original.CreateIndex > replacement.CreateIndex {
		original, replacement = replacement, original
	}
	takesOver := false
	running := func(a *cluster.Allocation) bool { return a.ClientStatus == cluster.ClientRunning }
	switch {
	case d.Reconcile == cluster.ReconcileKeepOriginal:
	case d.Reconcile == cluster.ReconcileKeepReplacement:
		takesOver = true
	case running(original) != running(replacement):
		takesOver = running(replacement)
	case d.Reconcile == cluster.ReconcileLongestRunning:
		takesOver = runningSince(replacement) < runningSince(original)
	default:
		x, y := p.scores(original, replacement)
		takesOver = y > x
	}
	if takesOver {
		return replacement
	}
	return original
}

// runningSince returns the latest start of any of the allocation's tasks on its node's clock, or
// the far future if none has started.
func runningSince(a *cluster.Allocation) int64 {
	since := int64(0)
	for i := range a.TaskStates {
		since = max(since, a.TaskStates[i].StartedAt, a.TaskStates[i].LastRestart)
	}
	if since == 0 {
		return math.MaxInt64
	}
	return since
}

// scores rates the nodes of two allocations for the group, as if neither allocation existed.
func (p *planner) scores(a, b *cluster.Allocation) (x, y float64) {
	trial := *p
	trial.nodes = slices.Clone(p.nodes)
	trial.in.Allocs = slices.DeleteFunc(slices.Clone(p.in.Allocs), func(c *cluster.Allocation) bool { return c.ID == a.ID || c.ID == b.ID })
	trial.release(a)
	trial.release(b)
	r := newRanker(&trial, p.in.Job, p.in.Job.Group(a.TaskGroup), 1, a.Index)
	score := func(c *cluster.Allocation) float64 {
		i := p.node(c.NodeID)
		if i < 0 || r.scorers[i] == 0 {
			return math.Inf(-1)
		}
		return finalScore(r.score[i], r.scorers[i], r.boost(i))
	}
	return score(a), score(b)
}
