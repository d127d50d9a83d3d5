// This file describes replicated volumes.

package volumestatus

import (
	"cmp"
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/bytesize"
)

// Summary returns the volume's replication status in a few words.
func Summary(r *cluster.Replication) (string, cluster.Condition) {
	primary := PrimaryStatus(r)
	switch {
	case r.Has(cluster.ReplicaUnreported):
		return "waiting for both nodes", cluster.ConditionUnhealthy
	case r.Conversion != "":
		return "converting", cluster.ConditionChanging
	case !r.Formatted:
		return "creating", cluster.ConditionChanging
	case r.Failover:
		return "failing over", cluster.ConditionChanging
	case !r.Target.IsZero():
		return "switching over", cluster.ConditionChanging
	case primary.Resyncing:
		return fmt.Sprintf("resynchronizing, %d %%", primary.ResyncPercent), cluster.ConditionChanging
	case !r.Has(cluster.ReplicaCurrent):
		return "no current replica", cluster.ConditionUnhealthy
	case primary.Suspended:
		return "suspended", cluster.ConditionUnhealthy
	case !r.Redundant() || !inSync(r.Replicas[0]) || !inSync(r.Replicas[1]):
		return "degraded", cluster.ConditionUnhealthy
	case LastComparison(r).MismatchBytes > 0:
		return "replicas differ", cluster.ConditionUnhealthy
	}
	return "in sync", cluster.ConditionHealthy
}

func inSync(replica cluster.Replica) bool {
	return replica.CanTakeOver() && replica.Status.PeerDisk == cluster.DiskUpToDate
}

// PrimaryStatus returns the primary's last report.
func PrimaryStatus(r *cluster.Replication) cluster.ReplicaStatus {
	if primary := r.On(r.Primary); primary != nil {
		return primary.Status
	}
	return cluster.ReplicaStatus{}
}

// ReachedCapacity returns the largest size that a replica has reached, given the volume's CapacityBytes.
// The part of a growth beyond it can be withdrawn.
func ReachedCapacity(r *cluster.Replication, capacity int64) int64 {
	for _, replica := range r.Replicas {
		capacity = max(capacity, replica.Status.CapacityBytes)
	}
	return capacity
}

// Capacity describes the size of the file system, and a growth that has not finished.
func Capacity(v *cluster.Volume) string {
	if IsGrowing(v.CapacityBytes, v.RequestedCapacityMinBytes) {
		return bytesize.Format(v.CapacityBytes) + ", growing to " + bytesize.Format(v.RequestedCapacityMinBytes)
	}
	return bytesize.Format(v.RequestedCapacityMinBytes)
}

// IsGrowing reports whether a volume with that CapacityBytes has yet to reach its requested size.
func IsGrowing(capacity, requested int64) bool { return 0 < capacity && capacity < requested }

// LastComparison returns the report that has the latest comparison, or zero.
func LastComparison(r *cluster.Replication) (last cluster.ReplicaStatus) {
	for _, replica := range r.Replicas {
		if replica.Status.VerifiedAt > last.VerifiedAt {
			last = replica.Status
		}
	}
	return last
}

// Usage describes the file system's usage, or returns "" if it is not mounted.
func Usage(r *cluster.Replication) string {
	s := PrimaryStatus(r)
	if s.UsedBytes+s.FreeBytes == 0 {
		return ""
	}
	return fmt.Sprintf("%s used, %s free", bytesize.Format(s.UsedBytes), bytesize.Format(s.FreeBytes))
}

// Row describes one replica.
type Row struct {
	NodeID                       cluster.ID
	Role, State, Status, Storage string
	Fault                        string
}

// Rows describes the replicas, then those that are planned or retired. down reports whether a node is
// down, so that its last report no longer holds.
func Rows(r *cluster.Replication, down func(node cluster.ID) bool) (rows []Row) {
	add := func(replica cluster.Replica, role, state string) {
		row := Row{NodeID: replica.NodeID, Role: role, State: state, Status: "node is down", Storage: "file"}
		if !down(replica.NodeID) {
			row.Status, row.Fault = describe(replica.Status), replica.Status.Fault
		}
		if replica.Device != "" {
			row.Storage = replica.Device
		}
		rows = append(rows, row)
	}
	if primary := r.On(r.Primary); primary != nil {
		add(*primary, "primary", string(primary.State))
	}
	if secondary := r.Secondary(); secondary != nil {
		add(*secondary, "secondary", string(secondary.State))
	}
	if r.Replacement != nil {
		add(*r.Replacement, "none", "planned")
	}
	for _, replica := range r.Retired {
		add(replica, "none", "retired")
	}
	return rows
}

// describe avoids DRBD's "UpToDate", which an excluded replica reports too.
func describe(s cluster.ReplicaStatus) string {
	switch {
	case s.Disk == "":
		return "not attached"
	case s.DiskHung:
		return "disk does not respond"
	case s.Disk == cluster.DiskDetached:
		return "disk failed"
	case s.SplitBrain:
		return "split brain"
	case s.Suspended:
		return "I/O suspended"
	case s.Resyncing && s.Disk.Intact():
		return fmt.Sprintf("sending, %d %%, %s left", s.ResyncPercent, bytesize.Format(s.OutOfSyncBytes))
	case s.Resyncing:
		return fmt.Sprintf("receiving, %d %%, %s left", s.ResyncPercent, bytesize.Format(s.OutOfSyncBytes))
	case s.Connection == cluster.ConnectionConnected:
		return "connected"
	case !s.Disk.Intact():
		return "disconnected, incomplete"
	}
	return "disconnected"
}

// Provisioned reports whether the volume's creation or conversion has finished.
func Provisioned(v *cluster.Volume) bool {
	r := v.Replication
	return r == nil || v.State == cluster.VolumeReady && r.Formatted && r.Conversion == "" && PrimaryStatus(r).MountPath != ""
}

// CheckConverted returns an error if the volume is not of the requested kind, and is not being converted
// to it. request can be nil.
func CheckConverted(request *cluster.ReplicationSpec, v *cluster.Volume) error {
	replicated := v.Replication != nil && v.Replication.Conversion != cluster.ConvertToLocal
	if request == nil || replicated == (request.Replicas > 1) {
		return nil
	}
	kind := "local"
	if replicated {
		kind = "replicated"
	}
	return cluster.Errorf(cluster.CodeRejected, "the conversion was canceled, so volume %q stays %s and its tasks start again: %s",
		v.Name, kind, cmp.Or(v.ConversionFailure, "another request has reversed it"))
}
