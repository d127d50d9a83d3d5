// This file has what replicated and shared volumes have in common in the state.

package state

import "github.com/cluster/cluster/cluster"

// isManaged reports whether the volume has fields that only SwapVolumes stores.
func isManaged(v *cluster.Volume) bool {
	return v.Replication != nil || v.Share != nil || v.ClassMove != nil
}

// HasManagedVolumes reports whether any volume is replicated, shared, or moving to another class.
func (sn *Snapshot) HasManagedVolumes() bool {
	for v := range sn.volumes.Values() {
		if isManaged(v) {
			return true
		}
	}
	return false
}

// keepManagedFields copies the fields that only SwapVolumes changes.
func keepManagedFields(next, old *cluster.Volume) {
	next.ReplicationSpec, next.Replication, next.State, next.Move = old.ReplicationSpec, old.Replication, old.State, nil
	next.NodeID, next.HostPath, next.ConversionFailure = old.NodeID, old.HostPath, old.ConversionFailure
	next.RequestedCapacityMinBytes, next.CapacityBytes = old.RequestedCapacityMinBytes, old.CapacityBytes
	next.Class, next.Share, next.Failover, next.Sharing, next.ClassMove = old.Class, old.Share, old.Failover, old.Sharing, old.ClassMove
}

// dropManagedFields clears the fields that only SwapVolumes stores.
func dropManagedFields(v *cluster.Volume) {
	v.ReplicationSpec, v.Replication, v.SettingsIndex = nil, nil, 0
	v.Class, v.Share, v.Failover, v.Sharing, v.ClassMove = "", nil, "", nil, nil
}

// namesClash reports whether two volumes have the same name on one node. A managed volume can be on
// any node, so it shares its name only while a replacement is being created.
func namesClash(a, b *cluster.Volume) bool {
	if a.Name != b.Name || a.Namespace != b.Namespace {
		return false
	}
	isReplacement := func(v *cluster.Volume) bool {
		return v.State == cluster.VolumePending && v.IsRestoreTarget() && v.HostPath == "" && v.Share == nil
	}
	sameNode := a.NodeID == b.NodeID && a.Share == nil && b.Share == nil
	return sameNode || (isManaged(a) || isManaged(b)) && !isReplacement(a) && !isReplacement(b)
}
