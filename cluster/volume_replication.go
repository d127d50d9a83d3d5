// This file defines the stored state of replicated volumes. Package internal/storage/arbiter has the rules
// that change it.

package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Replication is the state of a volume that DRBD mirrors between two nodes.
type Replication struct {
	// Epoch and Generation identify this version of the record for a compare-and-set. A record from
	// another cluster epoch was restored or recovered, and may be out of date.
	Epoch      uint64
	Generation uint64
	// Revision advances when the volume is formatted, and when its set of replicas changes.
	Revision  uint64
	Formatted bool
	// Minor is the DRBD device number. It is unique in the cluster, and determines the port.
	Minor int

	// Primary is the node that may mount the volume.
	Primary ID
	// Replicas are on different nodes. There are two, or one after a forced promotion.
	Replicas []Replica
	// Target is the node that should become the primary, or zero. With Failover, it does not wait for
	// the primary to hand over.
	Target   ID   `json:",omitzero"`
	Failover bool `json:",omitempty"`
	// Replacement is a new replica that the primary should put in place of its peer, or nil.
	Replacement *Replica `json:",omitempty"`
	// ReplacesLost is set if the only reason for the Replacement is that the secondary is lost.
	ReplacesLost bool `json:",omitempty"`
	// Retired are replaced replicas that their nodes have yet to delete.
	Retired []Replica `json:",omitempty"`
	// Conversion is the conversion in progress, or "".
	Conversion VolumeConversion `json:",omitempty"`
	// MoveTo is the destination of an operator's move, until it is the primary.
	MoveTo ID `json:",omitzero"`
	// CompareRequest increases whenever an operator requests a comparison of the replicas.
	CompareRequest int64 `json:",omitempty"`
}

// ReplicationSpec is what a user requests of a replicated volume. Its size is the volume's
// RequestedCapacityMinBytes.
type ReplicationSpec struct {
	// Replicas is 2. In a request, 1 converts a replicated volume to a local one.
	Replicas int
	// CrossDatacenter puts the replicas in different datacenters if it is true. By default they share one.
	CrossDatacenter *bool `json:",omitempty"`
	// Devices has the block device to use, by node name. If it is set, only these nodes get replicas.
	// Otherwise replicas are preallocated files.
	Devices map[string]string `json:",omitempty"`
	// RebuildAfter is how long a replica may be lost before it is rebuilt. 0 means 10 minutes.
	RebuildAfter time.Duration `json:",omitempty"`
	// PreferSecondary, in a request, is the node to choose for the second replica if it is eligible.
	PreferSecondary ID `json:",omitzero"`
}

// SpansDatacenters reports whether the replicas belong in different datacenters.
func (s ReplicationSpec) SpansDatacenters() bool {
	return s.CrossDatacenter != nil && *s.CrossDatacenter
}

// Updated returns the settings after a request for two replicas, and whether they differ from s. A
// request changes only the settings that it has.
func (s ReplicationSpec) Updated(request ReplicationSpec) (next ReplicationSpec, changed bool) {
	next = s
	if request.CrossDatacenter != nil && *request.CrossDatacenter != s.SpansDatacenters() {
		next.CrossDatacenter, changed = request.CrossDatacenter, true
	}
	if request.RebuildAfter != 0 && request.RebuildAfter != s.RebuildAfter {
		next.RebuildAfter, changed = request.RebuildAfter, true
	}
	if len(request.Devices) > 0 && !maps.Equal(request.Devices, s.Devices) {
		next.Devices, changed = request.Devices, true
	}
	return next, changed
}

// VolumeConversion is the direction of a conversion. No task uses the volume meanwhile.
type VolumeConversion string

// Conversions.
const (
	ConvertToReplicated VolumeConversion = "to-replicated"
	ConvertToLocal      VolumeConversion = "to-local"
)

// Replica is one copy of a replicated volume.
type Replica struct {
	ID     ID
	NodeID ID
	Device string `json:",omitempty"` // "" for a preallocated file
	State  ReplicaState
	// InSync is set if a secondary that is not current has seen itself connected and UpToDate.
	InSync bool `json:",omitempty"`
	// Since is when the replica was added, or last became or ceased to be current, in unix nanoseconds.
	Since int64
	// NodeDown is set by the leader while the node is down or removed. Status is then out of date.
	NodeDown bool `json:",omitempty"`
	// Status is the node's last report. It guides the leader, but data safety does not depend on it.
	Status ReplicaStatus `json:",omitzero"`
}

// ReplicaState is what the cluster knows about a replica's data.
type ReplicaState string

// Replica states.
const (
	ReplicaNew      ReplicaState = "new"      // its node has yet to create it
	ReplicaCurrent  ReplicaState = "current"  // it has every acknowledged write while DRBD reports UpToDate
	ReplicaExcluded ReplicaState = "excluded" // the primary continues without it
	ReplicaJoining  ReplicaState = "joining"  // it was new or excluded, and may connect and resynchronize
	// ReplicaUnconfirmed may have every write, which only a connection to its peer can confirm.
	ReplicaUnconfirmed ReplicaState = "unconfirmed"
	// ReplicaUnreported has not checked the record since the cluster was restored or recovered.
	ReplicaUnreported ReplicaState = "unreported"
)

// DRBDState is the state of a DRBD resource on one node. It is zero if the resource is down.
type DRBDState struct {
	Disk        DiskState       `json:",omitempty"`
	Primary     bool            `json:",omitempty"`
	Suspended   bool            `json:",omitempty"` // I/O is frozen
	Connection  ConnectionState `json:",omitempty"`
	PeerDisk    DiskState       `json:",omitempty"` // "" unless connected
	PeerPrimary bool            `json:",omitempty"`
}

// DiskState is a DRBD disk state.
type DiskState string

// Disk states.
const (
	DiskDetached     DiskState = "Diskless"     // also while it is failing or attaching
	DiskInconsistent DiskState = "Inconsistent" // blank, or partly resynchronized
	DiskOutdated     DiskState = "Outdated"
	DiskConsistent   DiskState = "Consistent" // intact, but of unknown age
	DiskUpToDate     DiskState = "UpToDate"
)

// Intact reports whether the disk holds a complete file system, which may be old.
func (d DiskState) Intact() bool {
	return d == DiskOutdated || d == DiskConsistent || d == DiskUpToDate
}

// ConnectionState is a DRBD connection state.
type ConnectionState string

// Connection states.
const (
	ConnectionStandAlone ConnectionState = "StandAlone" // it does not connect by itself
	ConnectionConnecting ConnectionState = "Connecting" // includes all transient states
	ConnectionConnected  ConnectionState = "Connected"  // includes resynchronization
)

// ReplicaStatus is a node's report on its replica.
type ReplicaStatus struct {
	DRBDState
	// MountPath is the directory that tasks mount. It is set while they can use it.
	MountPath string `json:",omitempty"`
	// CapacityBytes is the requested size that the replica has reached, on the primary with its file system.
	CapacityBytes int64 `json:",omitempty"`
	// MirroredBytes is the size of the DRBD device. On block devices, it is all that the smaller one holds.
	MirroredBytes int64 `json:",omitempty"`
	// UsedBytes and FreeBytes describe the file system while it is mounted.
	UsedBytes int64 `json:",omitempty"`
	FreeBytes int64 `json:",omitempty"`
	// Resyncing is set on both replicas during a resynchronization.
	Resyncing      bool  `json:",omitempty"`
	ResyncPercent  int   `json:",omitempty"`
	OutOfSyncBytes int64 `json:",omitempty"`
	// VerifiedAt is the end of the last comparison that this node ran, in unix nanoseconds, and
	// MismatchBytes is what differed.
	VerifiedAt    int64 `json:",omitempty"`
	MismatchBytes int64 `json:",omitempty"`
	// CompareRequest is the record's CompareRequest at the start of that comparison.
	CompareRequest int64 `json:",omitempty"`
	// DiskHung is set while the local disk completes no I/O.
	DiskHung bool `json:",omitempty"`
	// SplitBrain is set if DRBD refused to connect because both replicas have changed.
	SplitBrain bool `json:",omitempty"`
	// Exported is set once ConvertToLocal has made and verified the local directory, MountPath.
	Exported bool `json:",omitempty"`
	// Deleted is set once a retired replica is gone.
	Deleted bool `json:",omitempty"`
	// Fault is the error that blocks the replica. It is retried, though in vain if Permanent is set.
	Fault     string `json:",omitempty"`
	Permanent bool   `json:",omitempty"`
}

// OperationExport starts the Fault of a replica that cannot make the local copy for ConvertToLocal.
const OperationExport = "copy to local volume"

// Node attributes about replication.
const (
	// AttributeReplication is the DRBD version of a node that can hold replicas.
	AttributeReplication = "host_volumes.replication"
	// AttributeReplicationObstacle says why a node cannot, and what to do.
	AttributeReplicationObstacle = "unique.host_volumes.replication_obstacle"
	// AttributeReplicaSpace is the free space plus the size of the replica files, in bytes.
	AttributeReplicaSpace = "unique.host_volumes.replica_space"
)

// Replicas listen on their node's tunnel address, at ReplicationPortBase + Minor. Minor is less than
// MaxReplicatedVolumes.
const (
	ReplicationPortBase  = 17700
	MaxReplicatedVolumes = 1000
)

// On returns the node's replica, or nil. The result points into r.
func (r *Replication) On(node ID) *Replica {
	return r.find(func(replica Replica) bool { return replica.NodeID == node })
}

// Secondary returns the replica that is not on the primary, or nil. The result points into r.
func (r *Replication) Secondary() *Replica {
	return r.find(func(replica Replica) bool { return replica.NodeID != r.Primary })
}

// Pair returns the replica with that ID and the other one. Each is nil, or points into r.
func (r *Replication) Pair(id ID) (self, peer *Replica) {
	return r.find(func(replica Replica) bool { return replica.ID == id }),
		r.find(func(replica Replica) bool { return replica.ID != id })
}

// Has reports whether a replica is in that state.
func (r *Replication) Has(state ReplicaState) bool {
	return r.find(func(replica Replica) bool { return replica.State == state }) != nil
}

// Redundant reports whether two replicas are current.
func (r *Replication) Redundant() bool {
	return len(r.Replicas) == 2 && r.Replicas[0].State == ReplicaCurrent && r.Replicas[1].State == ReplicaCurrent
}

func (r *Replication) find(match func(Replica) bool) *Replica {
	if i := slices.IndexFunc(r.Replicas, match); i >= 0 {
		return &r.Replicas[i]
	}
	return nil
}

// CanTakeOver reports whether the replica, which can be nil, can become the primary without data loss.
func (r *Replica) CanTakeOver() bool {
	return r != nil && !r.NodeDown && r.State == ReplicaCurrent && r.Status.Disk == DiskUpToDate && !r.Status.DiskHung
}

// DependsOn reports whether the node's replica may be the only available one with all writes.
func (r *Replication) DependsOn(node ID) bool {
	own := r.On(node)
	if own == nil || !r.Formatted {
		return false
	}
	_, peer := r.Pair(own.ID)
	return !peer.CanTakeOver() && (own.State == ReplicaCurrent || !r.Has(ReplicaCurrent))
}

// CheckRemovable returns a CodeRejected error if one of the volumes depends on the node's replica.
func CheckRemovable(node ID, volumes []*Volume) error {
	var names []string
	for _, v := range volumes {
		if v.Replication == nil || v.State == VolumeUnavailable || !v.Replication.DependsOn(node) {
			continue
		}
		if v.Namespace == DefaultNamespace {
			names = append(names, fmt.Sprintf("volume %q", v.Name))
		} else {
			names = append(names, fmt.Sprintf("volume %q in namespace %q", v.Name, v.Namespace))
		}
	}
	if len(names) == 0 {
		return nil
	}
	return Errorf(CodeRejected, "the node may have the only current replica of %s, whose latest writes would be lost: "+
		"`cluster problems` shows how to get a second one", strings.Join(names, ", "))
}

// Stored returns the replicas that take up space, or are about to: also the retired ones and the
// replacement. r can be nil.
func (r *Replication) Stored() []Replica {
	if r == nil {
		return nil
	}
	all := slices.Concat(r.Replicas, r.Retired)
	if r.Replacement != nil {
		all = append(all, *r.Replacement)
	}
	return all
}

// StoredOn reports whether one of the Stored replicas is on the node.
func (r *Replication) StoredOn(node ID) bool {
	return slices.ContainsFunc(r.Stored(), func(replica Replica) bool { return replica.NodeID == node })
}

// IsRetiredOn reports whether the node has a retired replica, and no other.
func (r *Replication) IsRetiredOn(node ID) bool {
	return r.On(node) == nil && slices.ContainsFunc(r.Retired, func(old Replica) bool { return old.NodeID == node && !old.Status.Deleted })
}

// Clone returns a deep copy.
func (r *Replication) Clone() *Replication {
	next := *r
	next.Replicas, next.Retired = slices.Clone(r.Replicas), slices.Clone(r.Retired)
	if r.Replacement != nil {
		next.Replacement = new(*r.Replacement)
	}
	return &next
}
