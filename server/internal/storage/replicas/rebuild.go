// This file replaces secondary replicas.

package replicas

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
)

// RebuildDelay returns how long a replica of the volume may be lost before it is rebuilt.
func RebuildDelay(v *cluster.Volume) time.Duration {
	return cmp.Or(v.ReplicationSpec.RebuildAfter, defaultRebuildDelay)
}

// SecondaryLost reports whether the secondary is missing, or neither current nor catching up.
func SecondaryLost(r *cluster.Replication) bool {
	secondary, primary := r.Secondary(), r.On(r.Primary).Status
	catchingUp := primary.Resyncing || primary.PeerDisk == cluster.DiskUpToDate
	return secondary == nil || secondary.State != cluster.ReplicaCurrent && !catchingUp
}

// SplitBrain reports whether DRBD has found that both replicas have changed.
func SplitBrain(r *cluster.Replication) bool {
	return len(r.Replicas) == 2 && (r.Replicas[0].Status.SplitBrain || r.Replicas[1].Status.SplitBrain)
}

// needingReplica returns the volumes that have no replica on the node, or a secondary there that is
// among those to replace.
func (s *Set) needingReplica(node cluster.ID, replace []*cluster.Volume) []*cluster.Volume {
	return slices.DeleteFunc(slices.Clone(s.Volumes), func(v *cluster.Volume) bool {
		return v.Replication.On(node) != nil && !slices.Contains(replace, v)
	})
}

// rebuildRejects returns why the volumes of needingReplica cannot be rebuilt on the node, or "".
func (s *Set) rebuildRejects(in inventory, n *cluster.Node, replace []*cluster.Volume) string {
	needing := s.needingReplica(n.ID, replace)
	for _, v := range needing {
		r := v.Replication
		switch {
		case !r.On(r.Primary).CanTakeOver() || r.Conversion != "":
			return fmt.Sprintf("the primary replica of volume %q is not available", v.Name)
		case SplitBrain(r) && !slices.Contains(replace, v):
			return fmt.Sprintf("volume %q has a split brain", v.Name)
		}
		if why := pairRejects(v.ReplicationSpec, s.sn.Node(r.Primary), n); why != "" {
			return why
		}
	}
	return in.rejects(n, needing...)
}

// rebuildOn requests the replicas of needingReplica. rebuildRejects must have accepted the node.
func (s *Set) rebuildOn(n *cluster.Node, replace []*cluster.Volume, newID func() cluster.ID) {
	for _, v := range s.needingReplica(n.ID, replace) {
		if next, err := arbiter.RequestRebuild(v.Replication, newID(), n.ID, v.ReplicationSpec.Devices[n.Name]); err == nil {
			v.Replication = next
		}
	}
}

// rebuildNode chooses the node for the set's secondaries, given those to replace. Their own nodes come
// last. veto returns a further reason against a node, or "".
func (s *Set) rebuildNode(replace []*cluster.Volume, veto func(*cluster.Node) string) (*cluster.Node, error) {
	var reasons []string
	var inPlace *cluster.Node
	in := takeInventory(s.sn)
	for _, n := range s.rankNodes(in, in.copies, s.replicaNodes()...) {
		if !s.some(func(r *cluster.Replication) bool { return r.Primary != n.ID }) {
			continue
		}
		switch why := cmp.Or(s.rebuildRejects(in, n, replace), veto(n)); {
		case why != "":
			if !slices.Contains(reasons, why) {
				reasons = append(reasons, why)
			}
		case slices.ContainsFunc(replace, func(v *cluster.Volume) bool { return v.Replication.On(n.ID) != nil }):
			inPlace = cmp.Or(inPlace, n)
		case inPlace == nil || s.infeasible(n) == "":
			return n, nil
		}
	}
	if inPlace == nil {
		return nil, rejected("no node can take a new replica: %s", listReasons(reasons))
	}
	return inPlace, nil
}

// NodeForLost returns the node on which the leader rebuilds the lost secondaries of these volumes. It
// does not overwrite a replica that may be intact, unless the last attempt's node has gone down, and
// does not repeat an attempt that has failed.
func (s *Set) NodeForLost(lost ...*cluster.Volume) (*cluster.Node, error) {
	return s.rebuildNode(lost, func(n *cluster.Node) string {
		for _, v := range lost {
			r := v.Replication
			switch secondary := r.Secondary(); {
			case !r.StoredOn(n.ID), secondary == nil, secondary.NodeDown:
			case len(r.Retired) == 0 && secondary.Status.Fault != "" && !secondary.Status.Disk.Intact():
			default:
				return "node " + n.Name + " has a replica that does not synchronize"
			}
		}
		return ""
	})
}
