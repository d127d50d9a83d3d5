// This file starts and cancels conversions between local and replicated volumes.

package replicas

import (
	"cmp"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/arbiter"
	"github.com/cluster/cluster/server/state"
)

func convertToReplicated(sn *state.Snapshot, v, want *cluster.Volume, now time.Time, newID func() cluster.ID) error {
	switch holder := sn.Node(v.Holder()); {
	case v.State != cluster.VolumeReady || v.Move != nil:
		return rejected("it is being created or moved: try again when that is done")
	case v.Lost(holder):
		return rejected("%s: try again when the volume is available", v.LostReason(holder))
	case !strings.Contains(v.HostPath, v.ID.String()):
		return rejected("a registered host_path cannot be replicated: restore a backup of it into a new replicated volume")
	}
	v.ReplicationSpec, v.RequestedCapacityMinBytes = want.ReplicationSpec, cmp.Or(want.RequestedCapacityMinBytes, v.RequestedCapacityMinBytes)
	if err := Place(sn, v, now, newID); err != nil {
		return err
	}
	v.Replication.Conversion = cluster.ConvertToReplicated
	return nil
}

func convertToLocal(sn *state.Snapshot, v *cluster.Volume) error {
	r := v.Replication
	switch primary := r.On(r.Primary); {
	case r.Conversion == cluster.ConvertToLocal:
	case r.Has(cluster.ReplicaUnreported):
		return rejected("its nodes have not reported since the cluster was restored: see `cluster status`")
	case r.Conversion == cluster.ConvertToReplicated:
		makeLocal(v)
	case !primary.CanTakeOver() || v.State != cluster.VolumeReady || !r.Target.IsZero() || primary.Status.Exported:
		return rejected("its primary replica is not ready: see `cluster volume status`, and try again")
	default:
		n := sn.Node(r.Primary)
		if free := takeInventory(sn).free(n); primary.Status.UsedBytes > free {
			return rejected("its files need %d MiB beside the replica, but node %s has %d MiB free: "+
				"delete files or free up space there, and try again in a minute", primary.Status.UsedBytes>>20, n.Name, free>>20)
		}
		v.Replication, v.State = arbiter.CancelRequest(r), cluster.VolumePending
		v.Replication.Conversion, v.Replication.MoveTo = cluster.ConvertToLocal, cluster.ID{}
	}
	return nil
}

// makeLocal leaves the volume as the directory HostPath on its primary's node.
func makeLocal(v *cluster.Volume) {
	v.NodeID, v.State, v.CapacityBytes, v.RequestedCapacityMinBytes = v.Replication.Primary, cluster.VolumeReady, 0, 0
	v.Replication, v.ReplicationSpec = nil, nil
}

// stayReplicated cancels a conversion to a local volume.
func stayReplicated(r *cluster.Replication) {
	r.Conversion = ""
	r.Generation++
}

// cancelFailedConversion ends a conversion that waiting cannot complete, so that the volume's tasks
// start again on the original.
func (s *Set) cancelFailedConversion() string {
	for _, v := range s.Volumes {
		r := v.Replication
		for _, replica := range r.Replicas {
			switch status := replica.Status; {
			case !status.Permanent:
				continue
			case r.Conversion == cluster.ConvertToReplicated:
				makeLocal(v)
			case r.Conversion == cluster.ConvertToLocal && replica.NodeID == r.Primary && strings.HasPrefix(status.Fault, cluster.OperationExport):
				stayReplicated(r)
			default:
				continue
			}
			v.ConversionFailure = "node " + NodeName(s.sn, replica.NodeID) + ": " + replica.Status.Fault
			return "canceled the conversion of " + v.Name + ": " + v.ConversionFailure
		}
	}
	return ""
}
