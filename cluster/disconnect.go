package cluster

import (
	"iter"
	"time"
)

// Strategies for choosing between a reconnected allocation and its replacement.
const (
	ReconcileBestScore       = "best_score"       // the one on the better node
	ReconcileKeepOriginal    = "keep_original"    // the reconnected allocation
	ReconcileKeepReplacement = "keep_replacement" // the replacement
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

// DefaultDisconnect returns the defaults of a disconnect block.
func DefaultDisconnect() DisconnectStrategy { return defaults[DisconnectStrategy]() }

// legacyDisconnect converts the older settings to a disconnect block, or returns nil if none is
// set. They allow values that the block does not: negative durations are ignored, and if both
// durations are set, the one that prevents a second copy wins.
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

// WaitsForNode reports whether the group's allocations become unknown, rather than lost, while
// their node is unreachable.
func (g *TaskGroup) WaitsForNode() bool {
	d := g.Disconnect
	return d != nil && (d.LostAfter > 0 || d.StopOnClientAfter > 0 || !d.Replace)
}

// Unique reports whether an unknown or lost allocation of the group must never be replaced.
func (g *TaskGroup) Unique() bool { return g.Disconnect != nil && !g.Disconnect.Replace }

// WaitsForVolume reports whether the allocation is unknown only because its volume exists solely on its
// unreachable node.
func (a *Allocation) WaitsForVolume() bool {
	group := a.Group()
	return a.ClientStatus == ClientUnknown && group != nil && !group.WaitsForNode()
}

// Alive reports whether the leader considers the node neither down nor disconnected.
func (n *Node) Alive() bool {
	return n.Status != NodeStatusDown && n.Status != NodeStatusDisconnected
}

// AbsentStatus returns the status of an unreachable node with these allocations: disconnected if
// any of them waits for the node, otherwise down.
func AbsentStatus(allocs iter.Seq[*Allocation]) string {
	for a := range allocs {
		if group := a.Group(); a.Occupies() && !a.ServerTerminal() && group != nil && group.WaitsForNode() {
			return NodeStatusDisconnected
		}
	}
	return NodeStatusDown
}
