package cluster

import (
	"iter"
	"time"
)

// The ways to choose between an instance that is back and the one that replaced it meanwhile.
const (
	ReconcileBestScore       = "best_score"       // the one on the better node
	ReconcileKeepOriginal    = "keep_original"    // the one that is back
	ReconcileKeepReplacement = "keep_replacement" // the other
	ReconcileLongestRunning  = "longest_running"  // the one whose tasks have run longer without a restart
)

// DisconnectStrategy controls what happens to allocations when their node loses contact with the
// servers.
type DisconnectStrategy struct {
	// LostAfter is how long an allocation stays unknown, and can reconnect, before it is marked
	// lost. 0 marks it lost immediately.
	LostAfter time.Duration `hcl:"lost_after"`
	// StopOnClientAfter is how long after its last contact with the servers the node kills the
	// allocation, even if its agent has died. The allocation is replaced only after it is certain
	// to have stopped. 0 means never.
	StopOnClientAfter time.Duration `hcl:"stop_on_client_after"`
	// Replace allows a replacement for an unknown or lost allocation. Set it to false if two copies
	// must never run at once.
	Replace bool `hcl:"replace" default:"true"`
	// Reconcile selects which allocation to keep when the original reconnects after being replaced.
	Reconcile string `hcl:"reconcile" enum:"best_score keep_original keep_replacement longest_running" default:"best_score"`
}

// DefaultDisconnect is the strategy that a description is decoded over.
func DefaultDisconnect() DisconnectStrategy { return defaults[DisconnectStrategy]() }

// legacyDisconnect is what the older spellings of the disconnect block ask for, nil if that is nothing. They may be what the
// block may not: what is negative says nothing, and of both times the one counts that lets no second instance begin.
func (g *TaskGroup) legacyDisconnect(everyNode bool) *DisconnectStrategy {
	d := DefaultDisconnect()
	d.LostAfter, d.Replace = max(g.MaxClientDisconnect, 0), !g.PreventRescheduleOnLost
	if g.StopAfterClientDisconnect > 0 && !everyNode {
		d.StopOnClientAfter, d.LostAfter = g.StopAfterClientDisconnect, 0
	}
	if d == DefaultDisconnect() {
		return nil
	}
	return &d
}

// WaitsForNode reports whether an instance of the group is unknown, and not yet lost, while its node cannot be reached.
func (g *TaskGroup) WaitsForNode() bool {
	d := g.Disconnect
	return d != nil && (d.LostAfter > 0 || d.StopOnClientAfter > 0 || !d.Replace)
}

// Unique reports whether there must never be a second instance in place of one that is unknown or lost.
func (g *TaskGroup) Unique() bool { return g.Disconnect != nil && !g.Disconnect.Replace }

// Tied reports whether the allocation is unknown for the sake of its data alone: that is on its node, which does not answer, and nowhere else.
func (a *Allocation) Tied() bool {
	group := a.Group()
	return a.ClientStatus == ClientUnknown && group != nil && !group.WaitsForNode()
}

// Alive reports whether the leader believes that the node is there: it is neither down nor disconnected.
func (n *Node) Alive() bool {
	return n.Status != NodeStatusDown && n.Status != NodeStatusDisconnected
}

// AbsentStatus is the status of a node that is not alive and has these allocations: disconnected while one of them is
// waited for, else down.
func AbsentStatus(allocs iter.Seq[*Allocation]) string {
	for a := range allocs {
		if group := a.Group(); a.Occupies() && !a.ServerTerminal() && group != nil && group.WaitsForNode() {
			return NodeStatusDisconnected
		}
	}
	return NodeStatusDown
}
