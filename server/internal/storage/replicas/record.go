// This file reads and stores records, and derives what follows from them.

package replicas

import (
	"reflect"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/state"
)

// Load returns a copy of a stored volume, as it holds in the cluster's epoch. The caller may modify
// its Replication.
func Load(sn *state.Snapshot, v *cluster.Volume) *cluster.Volume {
	next := *v
	if v.Replication != nil {
		next.Replication = arbiter.InEpoch(v.Replication, backups.Epoch(sn)).Clone()
		derive(sn, &next)
	}
	return &next
}

// FromOtherEpochs returns the volumes whose stored records predate a recovery, as Load returns them.
func FromOtherEpochs(sn *state.Snapshot) (stale []*cluster.Volume) {
	for v := range sn.Volumes(cluster.AllNamespaces) {
		if v.Replication != nil && v.Replication.Epoch != backups.Epoch(sn) {
			stale = append(stale, Load(sn, v))
		}
	}
	return stale
}

// derive sets the fields that follow from the record and the nodes' liveness.
func derive(sn *state.Snapshot, v *cluster.Volume) {
	r := v.Replication
	if r == nil {
		return
	}
	if v.NodeID = r.Primary; !r.Target.IsZero() && !r.Failover {
		v.NodeID = r.Target
	}
	for i := range r.Replicas {
		replica := &r.Replicas[i]
		replica.NodeDown = !isAlive(sn.Node(replica.NodeID))
		// A restored record can predate a resize.
		v.RequestedCapacityMinBytes = max(v.RequestedCapacityMinBytes, replica.Status.CapacityBytes)
	}
	if status := r.On(r.Primary).Status; r.Formatted && r.Conversion == "" && status.MountPath != "" && !status.Exported {
		v.HostPath, v.CapacityBytes = status.MountPath, max(v.CapacityBytes, status.CapacityBytes)
		if v.State == cluster.VolumePending {
			v.State = cluster.VolumeReady
		}
	}
}

// Command returns the command that stores volumes which Load has returned, and replaces the
// allocations that can no longer use them. It returns nil if that changes nothing.
func Command(sn *state.Snapshot, changed []*cluster.Volume, now time.Time, newID func() cluster.ID) *state.SwapVolumes {
	command, evaluated := &state.SwapVolumes{At: now.UnixNano()}, map[cluster.JobKey]bool{}
	for _, v := range changed {
		derive(sn, v)
		old, stops := sn.Volume(v.ID), len(command.Stops)
		for _, a := range allocsOf(sn, v) {
			stop, needed := stopFor(sn, old, v, a)
			if !needed {
				continue
			}
			command.Stops = append(command.Stops, stop)
			if job := sn.Job(a.Namespace(), a.JobID()); job != nil && !evaluated[job.Key()] {
				evaluated[job.Key()] = true
				command.Evals = append(command.Evals, job.NewEval(newID(), cluster.TriggerAllocStop, now))
			}
		}
		if len(command.Stops) > stops || !reflect.DeepEqual(old, v) {
			command.Volumes = append(command.Volumes, v)
		}
	}
	if len(command.Volumes) == 0 {
		return nil
	}
	return command
}

// allocsOf returns the allocations, in any status, that request the volume on a node that has a
// replica, or has one in the stored record.
func allocsOf(sn *state.Snapshot, v *cluster.Volume) (allocs []*cluster.Allocation) {
	all, seen := v.Replication.Stored(), map[cluster.ID]bool{}
	if old := sn.Volume(v.ID); old != nil {
		all = append(all, old.Replication.Stored()...)
	}
	for _, replica := range all {
		if seen[replica.NodeID] || hasConfigured(sn.Node(replica.NodeID), v.Name) {
			continue
		}
		seen[replica.NodeID] = true
		there := &cluster.Volume{Namespace: v.Namespace, Name: v.Name, NodeID: replica.NodeID}
		for a := range sn.AllocsByNode(replica.NodeID) {
			if a.Uses(there) {
				allocs = append(allocs, a)
			}
		}
	}
	return allocs
}

// stopFor decides whether an allocation must be replaced when the volume changes from old to v.
func stopFor(sn *state.Snapshot, old, v *cluster.Volume, a *cluster.Allocation) (stop cluster.Stop, needed bool) {
	r := v.Replication
	if old == nil || r == nil || r.Has(cluster.ReplicaUnreported) {
		return stop, false
	}
	stop = cluster.Stop{ID: a.ID, Description: "its volume " + v.Name + " is moving to node " + NodeName(sn, v.NodeID)}
	// A stop also ends the reschedule delay of an allocation that failed with its replica.
	awaitsReschedule := a.ClientStatus == cluster.ClientFailed && !a.Job.IsBatch() && a.Details().NextAllocation.IsZero()
	wanted := !a.ServerTerminal() && (a.Occupies() || awaitsReschedule)
	switch d := a.Group().Disconnect; {
	case r.Conversion != "":
		stop.Description = "its volume " + v.Name + " is being converted"
	case a.NodeID == v.NodeID || a.NodeID == r.Target:
		return stop, false
	case d != nil && d.StopOnClientAfter > 0 && !isAlive(sn.Node(a.NodeID)): // the scheduler waits that long
		return stop, false
	case a.NodeID != r.Primary && a.NodeID == old.Holder() && !r.Redundant(): // deposed without a handover
		stop.Description, stop.Lost = "its volume "+v.Name+" failed over to node "+NodeName(sn, r.Primary), true
		return stop, wanted || a.Occupies()
	}
	return stop, wanted
}

func isAlive(n *cluster.Node) bool { return n != nil && n.Alive() }

// hasConfigured reports whether the node, which can be nil, has a host_volume of that name. It takes
// precedence over a dynamic volume.
func hasConfigured(n *cluster.Node, name string) (found bool) {
	if n != nil {
		_, found = n.HostVolume(name)
	}
	return found
}

// NodeName returns the node's name, or else its short ID.
func NodeName(sn *state.Snapshot, id cluster.ID) string {
	if n := sn.Node(id); n != nil && n.Name != "" {
		return n.Name
	}
	return id.Short()
}

func rejected(format string, args ...any) error {
	return cluster.Errorf(cluster.CodeRejected, format, args...)
}
