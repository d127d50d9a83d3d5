// This file applies the changes that nodes propose.

package arbiter

import "github.com/cluster/cluster/cluster"

// Change is a node's proposal to change a volume's record.
type Change struct {
	Kind Kind
	// Replica is the proposer. The server must check that it is on the calling node.
	Replica cluster.ID
	// Epoch and Generation are those of the record on which the node decided.
	Epoch, Generation uint64
	// Saved is the node's saved record, for Adopt.
	Saved *cluster.Replication `json:",omitempty"`
}

// Kind is the kind of a change.
type Kind string

// Changes that either replica proposes.
const (
	Claim         Kind = "claim"          // become or stay the primary, and exclude the peer
	Reattach      Kind = "reattach"       // the replica is about to be attached
	Join          Kind = "join"           // the replica is about to connect, and is UpToDate
	JoinBehind    Kind = "join-behind"    // likewise, but it is not UpToDate
	MarkInSync    Kind = "mark-in-sync"   // the secondary is connected and UpToDate
	Report        Kind = "report"         // the node has no permit and no newer revision
	ReportPrimary Kind = "report-primary" // likewise, and it serves the volume
	Adopt         Kind = "adopt"          // the node has a newer revision
)

// Changes that only the primary proposes.
const (
	MarkFormatted Kind = "mark-formatted"
	Confirm       Kind = "confirm"   // DRBD has chosen the primary as the source of a resynchronization
	Readmit       Kind = "readmit"   // both replicas are current
	HandOver      Kind = "hand-over" // the target becomes the primary
	Replace       Kind = "replace"   // a claim that also puts the replacement in place of the peer
)

// InEpoch returns the record as it holds in the cluster's epoch. Servers must pass every stored
// record through it before they use or send it. It returns r itself if r is of that epoch.
func InEpoch(r *cluster.Replication, epoch uint64) *cluster.Replication {
	if r.Epoch == epoch {
		return r
	}
	next := unreported(r)
	next.Epoch = epoch
	return next
}

// unreported returns a copy of r that keeps only what cannot be out of date within a revision.
func unreported(r *cluster.Replication) *cluster.Replication {
	next := r.Clone()
	next.Target, next.Failover, next.Replacement, next.ReplacesLost = cluster.ID{}, false, nil, false
	for i := range next.Replicas {
		replica := &next.Replicas[i]
		replica.State, replica.InSync, replica.Status = cluster.ReplicaUnreported, false, cluster.ReplicaStatus{}
	}
	return next
}

// Apply returns the record after the change. The error has CodeConflict if the record has changed
// since the node read it, and CodeRejected if the rules forbid the change. now is in unix nanoseconds.
func Apply(r *cluster.Replication, c Change, now int64) (*cluster.Replication, error) {
	if c.Epoch != r.Epoch || c.Generation != r.Generation {
		return nil, cluster.Errorf(cluster.CodeConflict, "%.40s: the volume's replication state was modified concurrently", c.Kind)
	}
	if !allowed(r, c) {
		return nil, cluster.Errorf(cluster.CodeRejected, "%.40s: the state of replica %s does not allow it", c.Kind, c.Replica.Short())
	}
	next := r.Clone()
	self, peer := next.Pair(c.Replica)
	for i := range next.Replicas {
		next.Replicas[i].InSync = false
	}
	switch c.Kind {
	case MarkInSync:
		self.InSync = true
	case Claim:
		setPrimary(next, self.NodeID)
		if !isolated(peer) {
			peer.State = cluster.ReplicaExcluded
		}
	case Replace:
		if peer != nil {
			next.Retired = append(next.Retired, *peer)
		}
		next.Replicas, next.Replacement, next.ReplacesLost = []cluster.Replica{*self, *next.Replacement}, nil, false
		next.Revision++
	case Reattach:
		if isCurrent(self) && !isolated(peer) {
			self.State = cluster.ReplicaUnconfirmed
		}
	case Join, JoinBehind:
		if isolated(self) {
			self.State = cluster.ReplicaJoining
		} else if isCurrent(self) && c.Kind == JoinBehind {
			self.State = cluster.ReplicaUnconfirmed
		}
	case Report, ReportPrimary:
		self.State = cluster.ReplicaUnconfirmed
		if peer == nil {
			self.State = cluster.ReplicaCurrent
		}
		if c.Kind == ReportPrimary {
			setPrimary(next, self.NodeID)
		}
	case Adopt:
		next = unreported(c.Saved)
	case MarkFormatted:
		next.Formatted, self.State = true, cluster.ReplicaCurrent
		next.Revision++
		if next.Conversion == cluster.ConvertToReplicated {
			next.Conversion = ""
		}
	case Confirm:
		self.State = cluster.ReplicaCurrent
	case Readmit:
		self.State, peer.State = cluster.ReplicaCurrent, cluster.ReplicaCurrent
	case HandOver:
		setPrimary(next, peer.NodeID)
	}
	return advance(r, next, now), nil
}

func allowed(r *cluster.Replication, c Change) bool {
	self, peer := r.Pair(c.Replica)
	switch {
	case self == nil:
		return false
	case self.State == cluster.ReplicaUnreported:
		return c.Kind == Report || c.Kind == ReportPrimary || c.Kind == Adopt && supersedes(c.Saved, r, self)
	case r.Has(cluster.ReplicaUnreported):
		return c.Kind == Reattach || c.Kind == MarkInSync
	}
	primary := self.NodeID == r.Primary
	switch c.Kind {
	case Reattach, Join, JoinBehind:
		return true
	case Claim: // the primary yields to a failover, so that volumes that are used together stay together
		return isCurrent(self) && primary != r.Failover
	case Replace:
		return primary && isCurrent(self) && r.Replacement != nil
	case MarkFormatted:
		return primary && !r.Formatted
	case MarkInSync:
		return !primary && !isolated(self)
	case Confirm:
		return primary && r.Formatted && !isolated(peer)
	case Readmit:
		return primary && r.Formatted && peer != nil && (peer.InSync || isCurrent(peer))
	case HandOver:
		return primary && r.Redundant() && r.Target == peer.NodeID
	}
	return false
}

// supersedes reports whether saved is a well-formed later revision of r that includes the replica.
func supersedes(saved, r *cluster.Replication, replica *cluster.Replica) bool {
	if saved == nil || saved.Revision <= r.Revision || saved.Minor != r.Minor || len(saved.Replicas) > 2 || saved.On(saved.Primary) == nil {
		return false
	}
	self, peer := saved.Pair(replica.ID)
	return self != nil && self.NodeID == replica.NodeID && (peer == nil || peer.NodeID != self.NodeID)
}

// advance makes next the generation after r, and returns it.
func advance(r, next *cluster.Replication, now int64) *cluster.Replication {
	next.Epoch, next.Generation = r.Epoch, r.Generation+1
	for i := range next.Replicas {
		replica := &next.Replicas[i]
		if old, _ := r.Pair(replica.ID); old == nil || isCurrent(old) != isCurrent(replica) || old.State == cluster.ReplicaUnreported {
			replica.Since = now
		}
	}
	return next
}

// setPrimary also ends a request for another primary.
func setPrimary(r *cluster.Replication, node cluster.ID) {
	r.Primary, r.Target, r.Failover = node, cluster.ID{}, false
}

func isCurrent(replica *cluster.Replica) bool {
	return replica != nil && replica.State == cluster.ReplicaCurrent
}

// isolated reports whether the primary has not connected to the replica, which can be nil, since its
// last claim.
func isolated(replica *cluster.Replica) bool {
	return replica == nil || replica.State == cluster.ReplicaNew || replica.State == cluster.ReplicaExcluded
}
