// This file decides when a volume on a failed disk is restored on its own node.

package volumes

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// replacesInPlace reports whether the replacement of lost goes into the data directory of the same
// node. It does if the operator has chosen that node, if a job also needs an intact volume there, or if
// no other node is suitable. node is the operator's choice, or zero.
func replacesInPlace(sn *state.Snapshot, lost *cluster.Volume, node cluster.ID) bool {
	holder := sn.Node(lost.Holder())
	if !canReplaceInPlace(lost, holder) || checkReplaceable(sn, lost) != nil {
		return false
	}
	if !node.IsZero() {
		return node == holder.ID
	}
	users := lastUsers(sn, lost)
	for v := range sn.Volumes(lost.Namespace) {
		if !v.Lost(holder) && slices.ContainsFunc(users, func(a *cluster.Allocation) bool { return a.Uses(v) }) {
			return true
		}
	}
	_, _, err := planReplacement(sn, lost, node, cluster.ID{})
	return err != nil
}

// canReplaceInPlace reports whether only the volume's own directory or disk has failed. A hung disk does
// not qualify, because the old tasks keep their ports until it responds.
func canReplaceInPlace(lost *cluster.Volume, holder *cluster.Node) bool {
	failure := lost.Failure(holder)
	if failure == nil || lost.Replication != nil || !holder.Ready() || holder.Impediment != "" {
		return false
	}
	switch failure.Kind {
	case cluster.DiskPathMissing:
		return true
	case cluster.DiskReadOnly, cluster.DiskIOError, cluster.DiskUnmounted:
		return !strings.Contains(lost.HostPath, lost.ID.String()) // else new volumes are on that disk too
	}
	return false
}
