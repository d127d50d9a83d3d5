// This file decides a node's next step.

package arbiter

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// Local is the state of a replica on its node. The node must observe it after it has received the
// record, and after its previous action has ended, even one that a previous agent process started.
type Local struct {
	cluster.DRBDState
	Exists bool // Create has completed, and the storage is still there
	Permit bool
	InUse  bool // a task or an operation uses the file system
	// Formatted is set if this agent process has completed Format, and the disk was attached ever since.
	Formatted bool
	// Saved is the newest revision that the node has saved; see MustSave.
	Saved *cluster.Replication
}

// Step is what a node does next; the zero value waits. If there is a change, the node proposes it, and
// runs the action only if that very request reports success. It then decides again.
type Step struct {
	Change Kind
	Action Action
}

// Action is an operation on a node. Each may fail or be interrupted.
type Action string

// Actions.
const (
	Create     Action = "create"     // allocate the storage, with blank metadata
	Attach     Action = "attach"     // bring the resource up as a StandAlone secondary
	Connect    Action = "connect"    // accept only the record's other replica as the peer
	Disconnect Action = "disconnect" // with --force, and wait for StandAlone
	Format     Action = "format"     // make the disk UpToDate and primary, and create the file system
	Grant      Action = "grant"      // write the permit
	Revoke     Action = "revoke"     // remove the permit
	Resume     Action = "resume"     // make DRBD call the fence-peer handler again, without reaching the peer
	Promote    Action = "promote"    // without --force
	// PromoteForced follows an operator's ForcePromote.
	PromoteForced Action = "promote-forced"
	Demote        Action = "demote" // unmount, and become secondary
	Fence         Action = "fence"  // kill all users; then detach --force, resume-io, unmount and Down
	Down          Action = "down"   // take the resource down
	Delete        Action = "delete" // remove the storage
)

// MustSave reports whether the node has to store the record durably before it acts on it.
func MustSave(r *cluster.Replication, replica cluster.ID, saved *cluster.Replication) bool {
	self, _ := r.Pair(replica)
	return self != nil && (saved == nil || saved.Revision < r.Revision)
}

// Propose returns the change of that kind for a step that was decided on r.
func Propose(kind Kind, r *cluster.Replication, replica cluster.ID, local Local) Change {
	c := Change{Kind: kind, Replica: replica, Epoch: r.Epoch, Generation: r.Generation}
	if kind == Adopt {
		c.Saved = local.Saved
	}
	return c
}

// Usable reports whether the node may mount the file system and start tasks on it.
func Usable(r *cluster.Replication, replica cluster.ID, local Local) bool {
	self, _ := r.Pair(replica)
	return self != nil && self.NodeID == r.Primary && r.Formatted && r.Target.IsZero() && local.Primary && !local.Suspended
}

// Decide returns the next step for a replica. The record may be out of date, but not older than one
// that the node has received before.
func Decide(r *cluster.Replication, replica cluster.ID, local Local) Step {
	self, peer := r.Pair(replica)
	superseded := local.Saved != nil && local.Saved.Revision > r.Revision
	switch {
	case self != nil && self.State == cluster.ReplicaUnreported:
		return decideReport(peer, local, superseded)
	case superseded:
		return Step{}
	case self == nil || self.NodeID != r.Primary:
		if local.Permit {
			return Step{Action: Revoke}
		}
		if local.Primary {
			return Step{Action: Fence}
		}
	}
	switch {
	case self == nil:
		return decideRemoved(r, replica, local)
	case local.Disk == "" && !local.Exists:
		return when(self.State == cluster.ReplicaNew, Step{Action: Create})
	case local.Disk == "":
		return Step{Reattach, Attach}
	case r.Has(cluster.ReplicaUnreported):
		return markInSync(self, local)
	case self.NodeID != r.Primary:
		return decideSecondary(r, self, local)
	case !r.Formatted:
		return decideFormat(peer, local)
	case local.Connection == cluster.ConnectionConnected && local.PeerDisk == cluster.DiskUpToDate && !isolated(peer):
		return decidePaired(r, self, peer, local)
	}
	return decideAlone(r, self, peer, local)
}

// decideReport handles a record that was restored or recovered.
func decideReport(peer *cluster.Replica, local Local, superseded bool) Step {
	switch {
	case local.Permit:
		return Step{Action: Revoke}
	case superseded:
		return Step{Change: Adopt}
	case !local.Primary:
		return Step{Change: Report}
	case local.Suspended: // it may have been deposed, and a connection to a diskless peer would resume it
		return Step{Action: Fence}
	}
	return when(local.PeerDisk != cluster.DiskUpToDate || peer == nil || peer.InSync, Step{Change: ReportPrimary})
}

// decideRemoved keeps a retired replica until its successor is current, or needs its place.
func decideRemoved(r *cluster.Replication, replica cluster.ID, local Local) Step {
	if local.Disk != "" {
		return Step{Action: Down}
	}
	deletable := slices.ContainsFunc(r.Retired, func(old cluster.Replica) bool {
		return old.ID == replica && (r.Redundant() || r.On(old.NodeID) != nil)
	})
	return when(local.Exists && deletable, Step{Action: Delete})
}

func decideSecondary(r *cluster.Replication, self *cluster.Replica, local Local) Step {
	switch {
	case local.Disk == cluster.DiskDetached:
		return Step{Action: Down}
	case r.Failover && isCurrent(self) && local.Disk == cluster.DiskUpToDate:
		return claim(Claim, local)
	case local.Connection == cluster.ConnectionStandAlone:
		return connect(local)
	case isolated(self):
		return Step{Change: Join}
	}
	return when(r.Formatted, markInSync(self, local))
}

func markInSync(self *cluster.Replica, local Local) Step {
	inSync := local.Connection == cluster.ConnectionConnected && local.Disk == cluster.DiskUpToDate && !local.Primary
	return when(inSync && !isCurrent(self) && !self.InSync, Step{Change: MarkInSync})
}

// decideFormat handles the primary of a new volume.
func decideFormat(peer *cluster.Replica, local Local) Step {
	switch {
	case local.Suspended || local.Disk == cluster.DiskDetached:
		return stop(local)
	case local.Formatted:
		return Step{Change: MarkFormatted}
	case local.Connection == cluster.ConnectionStandAlone:
		return when(!isolated(peer), connect(local))
	}
	ready := local.PeerDisk == cluster.DiskInconsistent || local.PeerDisk == cluster.DiskUpToDate && local.Disk == cluster.DiskUpToDate
	return when(ready, Step{Join, Format}) // the change invalidates a delayed MarkFormatted
}

// decidePaired handles a primary whose peer is connected and UpToDate.
func decidePaired(r *cluster.Replication, self, peer *cluster.Replica, local Local) Step {
	upToDate := local.Disk == cluster.DiskUpToDate
	compared := upToDate || local.Primary // DRBD does not check the peer of a diskless secondary
	switch {
	case local.Permit:
		return Step{Action: Revoke}
	case !r.Redundant() && compared && (peer.InSync || isCurrent(peer)):
		return Step{Change: Readmit}
	case r.Redundant() && !r.Target.IsZero() && local.Primary:
		return when(!local.InUse, Step{Action: Demote})
	case r.Redundant() && !r.Target.IsZero():
		return Step{Change: HandOver}
	case r.Replacement != nil && isCurrent(self) && upToDate:
		return claim(Replace, local)
	case local.Primary:
		return Step{}
	case local.Disk == cluster.DiskDetached:
		return Step{Action: Down}
	}
	return when(isCurrent(self) && upToDate && !local.PeerPrimary, Step{Action: Promote})
}

// decideAlone handles a primary that cannot rely on its peer, which is nil after ForcePromote.
func decideAlone(r *cluster.Replication, self, peer *cluster.Replica, local Local) Step {
	upToDate := local.Disk == cluster.DiskUpToDate
	standAlone := local.Connection == cluster.ConnectionStandAlone
	reconnect := when(standAlone && !isolated(peer), connect(local))
	switch {
	case local.Disk == cluster.DiskDetached || local.Suspended && !isCurrent(self):
		return stop(local)
	case r.Failover:
		return Step{}
	case !isCurrent(self) && upToDate && local.PeerDisk == cluster.DiskInconsistent:
		return Step{Change: Confirm}
	case !isCurrent(self) || !upToDate && (peer != nil || !local.Disk.Intact()):
		return reconnect
	case r.Replacement != nil && upToDate:
		return claim(Replace, local)
	case !local.Permit:
		return claim(Claim, local)
	case !standAlone && (local.Suspended || peer == nil):
		return Step{Action: Disconnect}
	case local.Suspended:
		return Step{Action: Resume}
	case !upToDate:
		return Step{Action: PromoteForced}
	case !local.Primary:
		return Step{Action: Promote}
	}
	return reconnect
}

func claim(kind Kind, local Local) Step {
	if local.Connection != cluster.ConnectionStandAlone {
		return Step{Action: Disconnect}
	}
	return Step{kind, Grant}
}

func connect(local Local) Step {
	if local.Disk == cluster.DiskUpToDate {
		return Step{Join, Connect}
	}
	return Step{JoinBehind, Connect}
}

func stop(local Local) Step {
	if local.Primary {
		return Step{Action: Fence}
	}
	return Step{Action: Down}
}

func when(condition bool, step Step) Step {
	if condition {
		return step
	}
	return Step{}
}
