// This file decides a controller's next step, and why a volume cannot be used.

package shares

import (
	"github.com/cluster/cluster/cluster"
)

// situation is what a controller knows about its volume.
type situation struct {
	// Granted is the node's claim in the record. Held is the most that it has used since its last flush,
	// in this boot, and Wanted the most that its users need now.
	Granted, Held, Wanted cluster.ClaimMode

	UnknownUsers bool // tasks that the controller has not admitted may be using the volume

	Exists  bool // the record is still that of the data which the node has opened
	Opened  bool // the share is mounted, or was used
	InUse   bool // a task or an operation uses it, or is about to
	Running bool // a task or an operation was admitted

	Armed    bool // the watchdog guards the volume
	Promised bool // the claim says so
}

// step is something that a controller does.
type step string

const (
	stepNone     step = ""
	stepAdopt    step = "adopt"    // record the tasks that use the volume already
	stepAbandon  step = "abandon"  // fail the users, and drop the mount with its cached writes
	stepReassert step = "reassert" // request the claim again, and abandon the volume if that is refused
	stepFlush    step = "flush"    // flush the cached writes, and then reduce Held to Wanted
	stepDisarm   step = "disarm"   // end the watchdog's guard
	stepLower    step = "lower"    // reduce the claim to Held
	stepClose    step = "close"    // unmount the share
)

func decide(s situation) step {
	switch {
	case s.UnknownUsers:
		return stepAdopt
	case !s.Exists && (s.Held != cluster.ClaimNone || s.Running):
		return stepAbandon
	case !s.Granted.Includes(s.Held):
		return stepReassert
	case !s.Wanted.Includes(s.Held):
		return stepFlush
	case s.Armed && !s.Held.Includes(cluster.ClaimSingleNode) && (!s.Held.Writes() || !s.Promised):
		return stepDisarm
	case !s.Held.Includes(s.Granted):
		return stepLower
	case s.Opened && !s.InUse:
		return stepClose
	}
	return stepNone
}

// taskObstacle returns why a task that needs the claim cannot start on the node now, or "". A poststop
// task of an admitted allocation does not wait for a move, which waits for the allocation.
func taskObstacle(v *cluster.Volume, node cluster.ID, mode cluster.ClaimMode, admitted bool) string {
	switch {
	case v.State != cluster.VolumeReady:
		return "it is " + string(v.State)
	case v.Sharing.Incomplete:
		return cluster.VolumeAwaitsRestore
	case v.ClassMove.IsFinal() && !admitted:
		return "it is moving to class " + v.ClassMove.Class + ", and is available once that finishes"
	case v.Sharing.ClaimOf(node).Mode == cluster.ClaimMaintenance:
		return "it is being restored or moved, and is available once that finishes"
	}
	for _, claim := range v.Sharing.Blockers(node, mode) {
		return claim.Describe() + "; waiting for its claim to be released"
	}
	return ""
}

// location identifies the data that a volume had when the node opened it.
type location struct {
	Share     cluster.Share
	Directory string
	Identity  cluster.ShareIdentity
}

func locationOf(v *cluster.Volume) *location {
	return &location{*v.Share, v.Sharing.Directory, v.Sharing.Identity}
}

// holds reports whether the volume's data is still there. v can be nil.
func (l *location) holds(v *cluster.Volume) bool {
	return v != nil && v.Share != nil && l.Directory == v.Sharing.Directory && l.Share.String() == v.Share.String()
}
