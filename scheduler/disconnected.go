package scheduler

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// What runs on a node that the leader does not believe in any more is lost at once, and lost for good: if the node comes
// back, it stops it. Where the group waits for its node (TaskGroup.Disconnect), the instance becomes unknown first:
//
//   - with lost_after it is replaced at once and lost after that time; if the node is back before, two may run, and
//     reconcile says which one stays;
//   - with stop_on_client_after it is neither lost nor replaced before its node has killed it for sure;
//   - with replace = false it keeps its place, also when it is lost.
//
// Without any of these it is unknown as well for as long as its data binds it to that node: what cannot run elsewhere is given to nobody, so
// that the node, once it is back, need not end it.

// fenceMargin is how much longer than stop_on_client_after the leader counts: for the kill itself, and for clocks that
// do not run alike.
func fenceMargin(after time.Duration) time.Duration { return 2*time.Second + after/500 }

// handleDisconnected decides about what is on nodes that are not alive or no longer exist.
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

// isTiedToNode reports whether the allocation's data is on its node alone, which is not alive: its place can be given to no other. On a node that is being
// drained it is to end anyway.
func (p *planner) isTiedToNode(a *cluster.Allocation) bool {
	i := p.node(a.NodeID)
	return i >= 0 && !p.in.Job.OnEveryNode() && p.nodes[i].DrainStrategy == nil && p.waitsForNodeReason(a.Group(), a.Index, p.nodes[i].Node) != ""
}

// reachable reports whether the allocation's node is there.
func (p *planner) reachable(a *cluster.Allocation) bool {
	i := p.node(a.NodeID)
	return i >= 0 && p.nodes[i].Alive()
}

func (p *planner) markLost(a *cluster.Allocation, why string) {
	p.plan.Stops = append(p.plan.Stops, Stop{ID: a.ID, Description: why, Lost: true})
	p.stopped[a.ID] = true
}

// keepUnknown keeps the allocation of a silent node unknown, if it is not time for it to be lost.
func (p *planner) keepUnknown(a *cluster.Allocation, silent time.Duration) bool {
	d := a.Group().Disconnect
	first := a.ClientStatus != cluster.ClientUnknown
	followupID := a.Details().FollowupEvalID
	waits := !first && p.isEvalPending(followupID)
	left := time.Duration(0) // until it is looked at again; 0: it waits for ever
	switch {
	case d.StopOnClientAfter > 0:
		// The leader's own count alone is trusted: neither clocks of others nor those of the past.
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

// isEvalPending reports whether that evaluation is still to come.
func (p *planner) isEvalPending(id cluster.ID) bool {
	return id != p.in.Eval.ID && slices.ContainsFunc(p.in.Evals, func(e *cluster.Evaluation) bool { return e.ID == id && !e.Done() })
}

// unknown reports whether nobody can say what became of the live allocation, also after what the plan has decided so far.
func (p *planner) unknown(a *cluster.Allocation) bool {
	return p.live(a) && (a.ClientStatus == cluster.ClientUnknown || p.newlyUnknown[a.ID])
}

// replaceableWhenUnknown reports whether an instance of the group that is unknown leaves its place to another, should there be one that can have it.
func replaceableWhenUnknown(g *cluster.TaskGroup) bool {
	return g.Disconnect == nil || g.Disconnect.Replace && g.Disconnect.StopOnClientAfter == 0
}

// yieldsSlot reports whether the allocation is unknown and leaves its place to another. One that stands alone does not, nor
// one that waits to be fenced; and one whose node is back will say in a moment what it does.
func (p *planner) yieldsSlot(a *cluster.Allocation) bool {
	if !p.unknown(a) || !replaceableWhenUnknown(a.Group()) {
		return false
	}
	return !p.reachable(a) || p.isReplaced(a)
}

// superseded reports whether the allocation failed while it was unknown and another ran in its place.
func (p *planner) superseded(a *cluster.Allocation) bool {
	return !p.live(a) && !p.done(a) && p.isReplaced(a)
}

// lostWithoutReplacement reports whether the lost instance of the newest version keeps its place because there must not be another:
// as long as its node, which would stop it, is not back.
func (p *planner) lostWithoutReplacement(a *cluster.Allocation) bool {
	return (p.stopped[a.ID] || a.ClientStatus == cluster.ClientLost) && a.Group().Unique() && p.current(a) &&
		!p.isReplaced(a) && p.node(a.NodeID) >= 0 && !p.reachable(a)
}

// finishDisconnected writes what is unknown from now on and when it is looked at again, and cancels what waited for nodes that are back.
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

// preferred is the one that is to stay of two that run in one place because the node of the older one was waited for.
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

// runningSince is when the newest start of any of its tasks was, by its node's clock; far in the future if it did not start.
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

// scores rates the nodes of two instances as places for the group, as if neither ran.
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
