// This file starts and cancels conversions between local and replicated volumes.

package replicas

import (
	"cmp"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/state"
)

// ConnectRemedy says what to check if the replicas of two live nodes do not connect.
const ConnectRemedy = "allow the tunnel's UDP port (4649 by default) between the nodes, and test it with `cluster doctor network`"

func convertToReplicated(sn *state.Snapshot, v, want *cluster.Volume, now time.Time, newID func() cluster.ID) error {
	switch holder := sn.Node(v.Holder()); {
	case volumestatus.Operation(v) != volumestatus.Idle:
		return rejected("it is %s: try again when that is done", volumestatus.Operation(v))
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

// cancelUnconnectedConversion ends a conversion to a replicated volume whose replicas stay disconnected.
// Only the primary's report counts: the copy also finishes while the secondary's agent is down.
func (p *Round) cancelUnconnectedConversion(s *Set) string {
	for _, v := range s.Volumes {
		r := v.Replication
		primary := r.On(r.Primary)
		if r.Conversion != cluster.ConvertToReplicated || primary.Status.Connection == cluster.ConnectionConnected ||
			!p.lasted(primary.ID, "unconnected", connectTimeout) {
			continue
		}
		v.ConversionFailure = "the replicas were not connected for " + connectTimeout.String() + ": " + s.disconnectCause(r)
		makeLocal(v)
		return "canceled the conversion of " + v.Name + ": " + v.ConversionFailure
	}
	return ""
}

// disconnectCause returns why the replicas are not connected, or else what to check.
func (s *Set) disconnectCause(r *cluster.Replication) string {
	var names []string
	for _, replica := range r.Replicas {
		name := NodeName(s.sn, replica.NodeID)
		if replica.NodeDown {
			return "node " + name + " is down: try again when two nodes are available"
		} else if replica.Status.Fault != "" {
			return "node " + name + " reports: " + replica.Status.Fault
		}
		names = append(names, name)
	}
	return "nodes " + strings.Join(names, " and ") + " may not reach each other: " + ConnectRemedy
}
