// This file applies the requests of nodes and operators. Each function modifies a volume that Load has
// returned, which must be discarded after an error.

package replicas

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/state"
)

// minCapacity is the size of the smallest replicated volume.
const minCapacity = 64 << 20

// maxStatusText limits each text in a node's report.
const maxStatusText = 1024

// Propose applies a node's change.
func Propose(v *cluster.Volume, node cluster.ID, c arbiter.Change, now time.Time) (err error) {
	r := v.Replication
	if r == nil || r.On(node) == nil || r.On(node).ID != c.Replica {
		return cluster.Errorf(cluster.CodeConflict, "replica %s is not the node's replica of the volume", c.Replica.Short())
	}
	if v.Replication, err = arbiter.Apply(r, c, now.UnixNano()); err == nil && c.Kind == arbiter.Adopt {
		v.Replication.MoveTo = cluster.ID{}
	}
	return err
}

// Report stores the status of one of the node's replicas.
func Report(v *cluster.Volume, node, replica cluster.ID, status cluster.ReplicaStatus) error {
	status.Fault = strings.ToValidUTF8(status.Fault[:min(len(status.Fault), maxStatusText)], "")
	if len(status.MountPath)+len(status.Disk)+len(status.PeerDisk)+len(status.Connection) > maxStatusText {
		return cluster.Errorf(cluster.CodeTooLarge, "the status is longer than %d bytes", maxStatusText)
	}
	if r := v.Replication; r != nil {
		for _, list := range [][]cluster.Replica{r.Replicas, r.Retired} {
			if i := slices.IndexFunc(list, func(own cluster.Replica) bool { return own.ID == replica && own.NodeID == node }); i >= 0 {
				list[i].Status = status
				return nil
			}
		}
	}
	return cluster.Errorf(cluster.CodeNotFound, "replica %s not found on the node", replica.Short())
}

// checkManaged refuses a volume whose replicas an operator cannot manage.
func checkManaged(v *cluster.Volume) error {
	switch {
	case v.Replication == nil:
		return rejected("it is not replicated: convert it with `cluster volume create -replicas 2`")
	case v.State == cluster.VolumeUnavailable:
		return rejected("it is being deleted")
	case !v.Replication.Formatted:
		return rejected("it is still being created: wait until it is ready")
	}
	return nil
}

// Promote makes the node's replica the only one.
func Promote(sn *state.Snapshot, v *cluster.Volume, node cluster.ID, now time.Time) (err error) {
	if err := checkManaged(v); err != nil {
		return err
	}
	r := v.Replication
	switch primary := r.On(r.Primary); {
	case r.Primary == node && r.Secondary() == nil && primary.State == cluster.ReplicaCurrent:
		return nil
	case !isAlive(sn.Node(node)):
		return rejected("%s", unavailable(sn, node))
	case primary.CanTakeOver() && primary.Status.MountPath != "" && !primary.Status.Suspended && !SplitBrain(r):
		return rejected("node %s serves it with all writes: use `cluster volume move` or `cluster volume rebuild`", NodeName(sn, r.Primary))
	}
	r.MoveTo = cluster.ID{}
	for i := range r.Replicas { // clients wait for the node to report it again
		r.Replicas[i].Status.MountPath = ""
	}
	v.Replication, err = arbiter.ForcePromote(r, node, now.UnixNano())
	return err
}

// Rebuild replaces the secondary with a new replica on the node, or on the best one if node is zero.
// It returns the volumes of the set, whose secondaries follow.
func Rebuild(sn *state.Snapshot, v *cluster.Volume, node cluster.ID, newID func() cluster.ID) (_ []*cluster.Volume, err error) {
	if err := checkManaged(v); err != nil {
		return nil, err
	}
	s, n, replace := setOf(sn, v), sn.Node(node), []*cluster.Volume{v}
	switch {
	case s.some(func(r *cluster.Replication) bool { return !r.Target.IsZero() || !r.MoveTo.IsZero() }):
		err = rejected("it is moving to another node: wait until the move is done, or cancel it")
	case node.IsZero():
		n, err = s.rebuildNode(replace, func(*cluster.Node) string { return "" })
	case n == nil:
		err = cluster.Errorf(cluster.CodeNotFound, "node %s not found", node)
	default:
		if why := s.rebuildRejects(takeInventory(sn), n, replace); why != "" {
			err = rejected("%s", why)
		}
	}
	if err != nil {
		return nil, err
	}
	s.rebuildOn(n, replace, newID)
	return s.Volumes, nil
}

// Move has the leader make the node the primary of the volume's set, which it returns. Naming the
// primary cancels a move.
func Move(sn *state.Snapshot, v *cluster.Volume, to cluster.ID) ([]*cluster.Volume, error) {
	if err := checkManaged(v); err != nil {
		return nil, err
	}
	s, r := setOf(sn, v), v.Replication
	why := s.unfit(to)
	switch {
	case to == r.Primary:
		why = ""
	case r.Conversion != "":
		why = "it is being converted: wait until that is done"
	case r.On(r.Primary).NodeDown || r.Has(cluster.ReplicaUnreported):
		why = "its primary cannot hand over: `cluster volume status` shows what the volume waits for"
	case why == "":
		why = s.rebuildRejects(takeInventory(sn), sn.Node(to), nil)
	}
	if why != "" {
		return nil, rejected("%s", why)
	}
	if !r.MoveTo.IsZero() && r.MoveTo != to && !r.Failover {
		s.cancel()
	}
	for _, member := range s.Volumes {
		member.Replication.MoveTo = to
		s.tidy(member.Replication)
	}
	return s.Volumes, nil
}

// Compare requests a comparison of the replicas.
func Compare(v *cluster.Volume, now time.Time) error {
	if err := checkManaged(v); err != nil {
		return err
	}
	r := v.Replication
	if !r.On(r.Primary).CanTakeOver() || !r.Secondary().CanTakeOver() {
		return rejected("a comparison needs two current replicas: see `cluster volume status`")
	}
	r.CompareRequest = max(r.CompareRequest+1, now.UnixMilli())
	return nil
}

// Reconfigure applies the replication settings and the size of a create request to an existing volume.
// At least one of the two is replicated.
func Reconfigure(sn *state.Snapshot, v, want *cluster.Volume, now time.Time, newID func() cluster.ID) error {
	r, spec := v.Replication, want.ReplicationSpec
	if spec != nil {
		v.ConversionFailure = ""
	}
	switch {
	case r == nil && (spec == nil || spec.Replicas == 1): // a conversion has just finished
		return nil
	case r == nil:
		return convertToReplicated(sn, v, want, now, newID)
	case spec == nil:
		return grow(sn, v, want.RequestedCapacityMinBytes)
	case spec.Replicas == 1:
		return convertToLocal(sn, v)
	case r.Conversion == cluster.ConvertToLocal:
		stayReplicated(r)
	}
	next, _ := v.ReplicationSpec.Updated(*spec)
	if !r.Formatted && slices.ContainsFunc(r.Replicas, func(replica cluster.Replica) bool {
		return replica.Device != next.Devices[NodeName(sn, replica.NodeID)]
	}) {
		return rejected("its devices cannot change until it is ready: delete it, or cancel its conversion, and try again")
	}
	v.ReplicationSpec = &next
	return grow(sn, v, want.RequestedCapacityMinBytes)
}

// grow requests a larger size, or withdraws a growth that no replica has made. If one reports that it
// has after all, derive raises the request again.
func grow(sn *state.Snapshot, v *cluster.Volume, size int64) error {
	more, reached := size-v.RequestedCapacityMinBytes, max(minCapacity, volumestatus.ReachedCapacity(v.Replication, v.CapacityBytes))
	switch {
	case size == 0 || more == 0:
		return nil
	case size < reached:
		return cluster.Errorf(cluster.CodeInvalid, "it has %d bytes, and cannot shrink: request at least that, or restore a backup "+
			"into a smaller volume", reached)
	case !v.Replication.Formatted || v.Replication.Conversion != "":
		return rejected("its size cannot change while it is being created or converted: wait until it is ready")
	}
	in := takeInventory(sn)
	for _, replica := range v.Replication.Replicas {
		if n := sn.Node(replica.NodeID); n != nil && replica.Device == "" && more > 0 {
			if why := in.lacksSpace(n, more); why != "" {
				return rejected("%s", why)
			}
		}
	}
	v.RequestedCapacityMinBytes = size
	for i := range v.Replication.Replicas { // a refusal of the previous size must not fail this request
		if status := &v.Replication.Replicas[i].Status; status.Permanent {
			status.Fault, status.Permanent = "", false
		}
	}
	return nil
}

// Revive prepares a volume with the record that a node has saved beside an old copy. The record may be
// out of date, so it is treated like a restored one.
func Revive(sn *state.Snapshot, v *cluster.Volume) error {
	r := v.Replication
	if !r.Formatted || len(r.Replicas) > 2 || r.On(r.Primary) == nil || r.On(v.NodeID) == nil {
		return rejected("the replica has no complete record: delete it")
	}
	next := arbiter.InEpoch(r, ^r.Epoch)
	next.Epoch, next.Generation, next.MoveTo, next.Conversion = backups.Epoch(sn), r.Generation+sn.Index(), cluster.ID{}, ""
	v.Replication, v.ReplicationSpec, v.ModifyIndex = next, cmp.Or(v.ReplicationSpec, &cluster.ReplicationSpec{Replicas: 2}), 0
	return nil
}
