// This file has the changes that the leader and operators make. Each returns a new record, which must
// be stored by a compare-and-set. Errors have CodeRejected.

package arbiter

import "github.com/cluster/cluster/cluster"

// RequestSwitchover asks the primary to hand over once no task uses the volume.
func RequestSwitchover(r *cluster.Replication) (*cluster.Replication, error) {
	if !r.Redundant() {
		return nil, cluster.Errorf(cluster.CodeRejected, "a switchover needs two current replicas")
	}
	next := CancelRequest(r)
	next.Target = r.Secondary().NodeID
	return next, nil
}

// RequestFailover asks the secondary to take over. The primary cannot continue alone until the leader
// cancels the request, which it must do if the secondary is down or not UpToDate.
func RequestFailover(r *cluster.Replication) (*cluster.Replication, error) {
	if !isCurrent(r.Secondary()) {
		return nil, cluster.Errorf(cluster.CodeRejected, "a failover needs a current secondary replica")
	}
	next := CancelRequest(r)
	next.Target, next.Failover = r.Secondary().NodeID, true
	return next, nil
}

// RequestRebuild asks the primary to replace its peer with a new replica.
func RequestRebuild(r *cluster.Replication, id, node cluster.ID, device string) (*cluster.Replication, error) {
	if !isCurrent(r.On(r.Primary)) {
		return nil, cluster.Errorf(cluster.CodeRejected, "a rebuild needs a current primary replica")
	}
	if node == r.Primary {
		return nil, cluster.Errorf(cluster.CodeRejected, "the node already has the primary replica")
	}
	next := CancelRequest(r)
	next.Replacement = &cluster.Replica{ID: id, NodeID: node, Device: device, State: cluster.ReplicaNew}
	return next, nil
}

// CancelRequest withdraws a request that the nodes have not carried out.
func CancelRequest(r *cluster.Replication) *cluster.Replication {
	next := r.Clone()
	next.Target, next.Failover, next.Replacement, next.ReplacesLost = cluster.ID{}, false, nil, false
	next.Generation++
	return next
}

// ForcePromote makes the node's replica the only one. This can lose acknowledged writes, so only an
// operator may request it. The other replica is not retired: its node keeps the data.
func ForcePromote(r *cluster.Replication, node cluster.ID, now int64) (*cluster.Replication, error) {
	replica := r.On(node)
	switch {
	case replica == nil:
		return nil, cluster.Errorf(cluster.CodeRejected, "the node has no replica")
	case replica.State == cluster.ReplicaUnreported:
		return nil, cluster.Errorf(cluster.CodeRejected, "the node has not reported its replica since the cluster was restored")
	case !r.Formatted || !replica.Status.Disk.Intact():
		return nil, cluster.Errorf(cluster.CodeRejected, "the node's replica does not hold a complete file system")
	}
	next := CancelRequest(r)
	next.Primary, next.Replicas = node, []cluster.Replica{*replica}
	next.Replicas[0].State = cluster.ReplicaCurrent
	next.Revision++
	return advance(r, next, now), nil
}
