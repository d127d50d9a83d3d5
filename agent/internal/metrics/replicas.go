// This file has the metrics of replicated volumes.

package metrics

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/server/state"
)

// Replicas returns the metrics of all replicas, as their nodes last reported them.
func Replicas(sn *state.Snapshot) (samples []figure.Sample) {
	for v := range sn.Volumes(cluster.AllNamespaces) {
		if v.Replication == nil {
			continue
		}
		for _, replica := range v.Replication.Replicas {
			node := replica.NodeID.Short()
			if n := sn.Node(replica.NodeID); n != nil {
				node = n.Name
			}
			samples = append(samples, Replica(v, replica, node)...)
		}
	}
	return samples
}

// Replica returns the metrics of the volume's replica on the named node.
func Replica(v *cluster.Volume, replica cluster.Replica, node string) (samples []figure.Sample) {
	add := func(name, help string, value float64) {
		samples = append(samples, figure.Sample{Name: "cluster_volume_replica_" + name, Help: help, Value: value,
			Labels: map[string]string{"namespace": v.Namespace, "volume": v.Name, "node": node, "node_id": replica.NodeID.String()}})
	}
	flag := map[bool]float64{true: 1}
	status := replica.Status
	if replica.NodeDown {
		status = cluster.ReplicaStatus{}
	}
	add("state", "Always 1, labelled with the replica's state.", 1)
	samples[0].Labels["state"] = string(replica.State)
	add("primary", "1 if the replica is the primary.", flag[replica.NodeID == v.Holder()])
	add("healthy", "1 if the replica has all writes, and its node is up.", flag[replica.CanTakeOver()])
	add("connected", "1 if the replica is connected to its peer.", flag[status.Connection == cluster.ConnectionConnected])
	add("suspended", "1 if I/O is frozen.", flag[status.Suspended])
	add("out_of_sync_bytes", "Data that has yet to be resynchronized.", float64(status.OutOfSyncBytes))
	add("mismatch_bytes", "Data that differed in the last comparison that the node ran.", float64(status.MismatchBytes))
	add("capacity_bytes", "Size of the replica.", float64(replica.Status.CapacityBytes))
	if status.Resyncing {
		add("resync_percent", "Progress of the resynchronization, while one runs.", float64(status.ResyncPercent))
	}
	if status.MountPath != "" {
		add("used_bytes", "Used space, while the volume is mounted.", float64(status.UsedBytes))
		add("free_bytes", "Free space, while the volume is mounted.", float64(status.FreeBytes))
	}
	return samples
}
