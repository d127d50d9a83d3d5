// This file defines the disk failures that a node reports in its registration.

package cluster

import (
	"maps"
	"slices"
)

// DiskFailure is why a directory on a node cannot be used. A disk that is only full or slow has not
// failed.
type DiskFailure struct {
	Kind  DiskFailureKind
	Path  string
	Since int64  `json:",omitempty"` // unix seconds, by the node's clock
	Cause string `json:",omitempty"` // of DiskShareFailed, for display
}

// DiskFailureKind is the kind of a DiskFailure. An unknown kind is a failure too.
type DiskFailureKind string

// The kinds of disk failures. The last five apply only to volumes.
const (
	DiskHung            DiskFailureKind = "hung"
	DiskReadOnly        DiskFailureKind = "read-only"
	DiskIOError         DiskFailureKind = "io-error"
	DiskPathMissing     DiskFailureKind = "missing"
	DiskUnmounted       DiskFailureKind = "unmounted"
	DiskRecordDamaged   DiskFailureKind = "record-damaged"   // Path is the volume's metadata file
	DiskReplicaUnusable DiskFailureKind = "replica-unusable" // has no Path
	DiskShareFailed     DiskFailureKind = "share-failed"     // Path is the share
)

// String returns a clause for messages, such as "the disk of /srv/db does not respond".
func (f DiskFailure) String() string {
	switch f.Kind {
	case DiskHung:
		return "the disk of " + f.Path + " does not respond"
	case DiskReadOnly:
		return "the disk of " + f.Path + " has become read-only"
	case DiskIOError:
		return "the disk of " + f.Path + " returns I/O errors"
	case DiskPathMissing:
		return "the directory " + f.Path + " no longer exists"
	case DiskUnmounted:
		return "the disk of " + f.Path + " is not mounted"
	case DiskRecordDamaged:
		return "the volume record " + f.Path + " is damaged"
	case DiskReplicaUnusable:
		return "the replica cannot be attached"
	case DiskShareFailed:
		return "the share " + f.Path + " is unavailable: " + f.Cause
	}
	return "the disk of " + f.Path + " has failed"
}

// Repair returns an imperative clause that says what to do on the host.
func (f DiskFailure) Repair() string {
	switch f.Kind {
	case DiskPathMissing:
		return "mount its disk, or put the directory back"
	case DiskUnmounted:
		return "mount the disk again"
	case DiskRecordDamaged:
		return "put the file back, and restart the agent"
	case DiskReplicaUnusable:
		return "fix the error that `cluster volume status` shows"
	case DiskShareFailed:
		return "check the connection to the share, and the file server"
	}
	return "check the host's kernel log (dmesg), and repair or replace the disk"
}

// VolumeFailure is the failure of one volume's own directory or disk.
type VolumeFailure struct {
	ID        ID     `json:",omitzero"`  // zero for a volume from the agent configuration
	Namespace string `json:",omitempty"` // "" for such a volume
	Name      string
	DiskFailure
}

// Failure returns why the volume's node cannot use it, as that node last reported, or nil. That is
// the failure of the volume's own disk or, without one, of the node's data directory. holder is as
// for [Volume.Lost].
func (v *Volume) Failure(holder *Node) *DiskFailure {
	if holder == nil {
		return nil
	}
	if i := slices.IndexFunc(holder.VolumeFailures, func(f VolumeFailure) bool { return f.ID == v.ID }); i >= 0 {
		return &holder.VolumeFailures[i].DiskFailure
	}
	if r := v.Replication; r != nil && holder.DiskFailure == nil {
		switch own := r.On(holder.ID); {
		case own == nil:
		case own.Status.DiskHung:
			return &DiskFailure{Kind: DiskHung, Path: v.HostPath}
		case own.Status.Fault != "" && !own.Status.Disk.Intact() && own.Status.MountPath == "":
			return &DiskFailure{Kind: DiskReplicaUnusable}
		}
	}
	return holder.DiskFailure
}

// LostReason returns a clause that says why the volume is lost, such as "its node db1 is down", or
// "" if it is not. holder is as for [Volume.Lost].
func (v *Volume) LostReason(holder *Node) string {
	switch {
	case !v.Lost(holder):
		return ""
	case holder == nil:
		return "its node was removed from the cluster"
	case !holder.Alive():
		return "its node " + holder.Name + " is down"
	}
	return "on its node " + holder.Name + ", " + v.Failure(holder).String()
}

// FailedVolume returns the failure of the volume that a job in the namespace gets under that name on
// the node, or nil.
func (n *Node) FailedVolume(namespace, name string) *VolumeFailure {
	for i := range n.VolumeFailures {
		f := &n.VolumeFailures[i]
		if _, configured := n.HostVolume(name); f.Name == name && (f.ID.IsZero() || !configured && f.Namespace == namespace) {
			return f
		}
	}
	return nil
}

// FailedVolumeOf returns the failure of a volume that the allocation uses on the node, or nil.
func (n *Node) FailedVolumeOf(a *Allocation) *VolumeFailure {
	if len(n.VolumeFailures) == 0 || a.Group() == nil {
		return nil
	}
	requests := a.Group().Volumes
	for _, key := range slices.Sorted(maps.Keys(requests)) {
		if f := n.FailedVolume(a.Namespace(), requests[key].SourceFor(int(a.Index))); f != nil {
			return f
		}
	}
	return nil
}

// WritesVolumes reports whether the group has write access to any volume.
func (g *TaskGroup) WritesVolumes() bool {
	for _, request := range g.Volumes {
		if !request.ReadOnly {
			return true
		}
	}
	return false
}

// FailedByDisk reports whether the node failed the allocation because of the node's disk. That is not
// a fault of its tasks, so it is replaced like a lost allocation.
func (a *Allocation) FailedByDisk() bool {
	return a.ClientStatus == ClientFailed && slices.ContainsFunc(a.TaskStates, func(t TaskState) bool {
		return slices.ContainsFunc(t.Events, func(e TaskEvent) bool { return e.cause() == CauseDiskFailed })
	})
}
