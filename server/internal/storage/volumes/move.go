// This file moves volumes between nodes.

package volumes

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// Move starts moving a volume to another node. Naming the source node cancels a move in progress.
func (m *Manager) Move(ctx context.Context, v *cluster.Volume, to cluster.ID) (Result, error) {
	if v.Share != nil || v.ClassMove != nil {
		return Result{}, cluster.Errorf(cluster.CodeRejected, "move volume %q: it is shared or changing its class, so it is not on one node: "+
			"drain the node of its tasks, or make it local with -class local", v.Name)
	}
	if v.Replication != nil {
		return m.moveReplicated(ctx, v, to)
	}
	if v.Move == nil && v.NodeID == to {
		return Result{Volume: v, Index: v.ModifyIndex}, nil
	}
	next, begins := *v, v.Move == nil
	switch {
	case v.Move != nil && v.Move.From == to:
		next.NodeID, next.Move = to, nil
		done, err := m.storeVolume(ctx, v, &next)
		if err == nil && v.NodeID != to {
			err = m.stopVolumeUsers(ctx, v, v.Move.To, to)
		}
		return done, err
	case v.Move != nil && v.Move.To != to:
		return Result{}, cluster.Errorf(cluster.CodeRejected, "move volume %q: it is already being moved to node %s: "+
			"wait until the move is done, or cancel it with `cluster volume move -cancel %s`", v.Name, m.nodeName(v.Move.To), v.ID.Short())
	case begins:
		if err := checkMove(m.core.Snapshot(), v, to); err != nil {
			return Result{}, err
		}
		next.Move = &cluster.VolumeMove{From: v.NodeID, To: to, Since: time.Now().UnixNano()}
		if _, err := m.storeVolume(ctx, v, &next); err != nil {
			return Result{}, err
		}
		if v = m.core.Snapshot().Volume(v.ID); v == nil || v.Move == nil {
			return Result{}, cluster.Errorf(cluster.CodeConflict, "move volume: it was modified concurrently")
		}
	}
	nodeRequest := *v
	nodeRequest.HostPath, nodeRequest.State = "", cluster.VolumePending
	if _, err := m.createOnNode(ctx, to, nodeRequest); err != nil {
		if !begins && cluster.CodeOf(err) == cluster.CodeUnavailable { // the node already has the request, and resumes when it is back
			return Result{Volume: v, Index: v.ModifyIndex}, nil
		}
		if begins { // undo the move
			back := *v
			back.Move = nil
			if _, revertErr := m.storeVolume(ctx, v, &back); revertErr != nil {
				m.log.Warn("volume "+v.Name+" is marked as moving but is not being moved; move it to its current node to clear this", "err", revertErr)
			}
		}
		if conflict := oldCopyConflict(m.core.Snapshot(), err, to, v); conflict != nil {
			return Result{}, cluster.Errorf(cluster.CodeRejected, "move volume %q: %w", v.Name, conflict)
		}
		return Result{}, cluster.Errorf(cluster.CodeOf(err), "move volume %q: node %s did not accept it: %w",
			v.Name, m.nodeName(to), err)
	}
	return Result{Volume: v, Index: v.ModifyIndex}, nil
}

// checkMove returns an error if the volume cannot move to the node.
func checkMove(sn *state.Snapshot, v *cluster.Volume, to cluster.ID) error {
	if v.State != cluster.VolumeReady {
		return cluster.Errorf(cluster.CodeRejected, "move volume %q: it is %s: `cluster volume status %s` shows details",
			v.Name, v.State, v.Name)
	}
	want := *v
	want.NodeID = to
	others := slices.DeleteFunc(slices.Collect(sn.Volumes(cluster.AllNamespaces)), func(other *cluster.Volume) bool { return other.ID == v.ID })
	if _, err := scheduler.PlaceVolume(&want, slices.Collect(sn.Nodes()), others); err != nil {
		return cluster.Errorf(cluster.CodeRejected, "move volume: %w", err)
	}
	for _, id := range []cluster.ID{v.NodeID, to} {
		n := sn.Node(id)
		if n == nil || n.Status != cluster.NodeStatusReady {
			return cluster.Errorf(cluster.CodeRejected, "move volume %q: node %s has the data but is unreachable: "+
				"wait for it, or restore a backup into a new volume", v.Name, replicas.NodeName(sn, id))
		}
		if _, configured := n.HostVolume(v.Name); configured {
			return cluster.Errorf(cluster.CodeRejected, "move volume %q: "+
				"node %s has a configured host_volume with that name, which would take precedence: rename one of them",
				v.Name, n.Name)
		}
	}
	for _, old := range OldCopies(sn, sn.Node(to)) {
		if old.FormerReplicaOf == v.ID { // the node would take it for the volume's data
			return cluster.Errorf(cluster.CodeRejected, "move volume %q: node %s keeps a former replica of it as an old copy: "+
				"delete that first with `cluster volume delete %s`", v.Name, replicas.NodeName(sn, to), old.ID.Short())
		}
	}
	for a := range sn.VolumeUsers(v) {
		if lack := scheduler.Infeasible(a, sn.Node(to)); lack != "" && a.DesiredStatus == cluster.DesiredRun {
			return cluster.Errorf(cluster.CodeRejected, "move volume %q: job %q uses it, and cannot run on node %s: %s",
				v.Name, a.JobID(), replicas.NodeName(sn, to), lack)
		}
	}
	return nil
}

// AdvanceMove applies a step that a node reports. It ignores a step that is out of order, or not
// from the destination. hostPath is the volume's directory on that node.
func (m *Manager) AdvanceMove(ctx context.Context, v *cluster.Volume, node cluster.ID, step cluster.VolumeStep, hostPath string) (Result, error) {
	next := *v
	isDestination := v.Move != nil && v.Move.To == node
	switch {
	case isDestination && step == cluster.VolumeTake:
		if next.NodeID = node; v.NodeID != node {
			if _, err := m.storeVolume(ctx, v, &next); err != nil {
				return Result{}, err
			}
		}
		return Result{Volume: m.core.Snapshot().Volume(v.ID)}, m.stopVolumeUsers(ctx, v, v.Move.From, node)
	case isDestination && step == cluster.VolumeHave && v.NodeID == node:
		next.Move, next.HostPath = nil, hostPath
		return m.storeVolume(ctx, v, &next)
	}
	return Result{Volume: v}, nil
}

// MoveSource returns the node from which reader may copy a moving volume. Only the destination may,
// and it may request the final pass only after the tasks were told to stop.
func MoveSource(v *cluster.Volume, reader cluster.ID, finalPass bool) (cluster.ID, error) {
	if v.Move == nil || v.Move.To != reader || finalPass && v.NodeID != v.Move.To {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "volume %q is not being moved to this node",
			v.Name) // the leader's state may be newer
	}
	return v.Move.From, nil
}

// stopVolumeUsers stops the allocations that use the volume on node from, and creates evaluations
// that restart them on node to.
func (m *Manager) stopVolumeUsers(ctx context.Context, v *cluster.Volume, from, to cluster.ID) error {
	before := *v
	before.NodeID = from
	command, planned, now := &state.StopAllocs{}, map[cluster.JobKey]bool{}, time.Now()
	for a := range m.core.Snapshot().VolumeUsers(&before) {
		if a.DesiredStatus != cluster.DesiredRun {
			continue
		}
		command.Stops = append(command.Stops, cluster.Stop{ID: a.ID, Description: "its volume " + v.Name + " is moving to node " + m.nodeName(to)})
		if key := (cluster.JobKey{Namespace: a.Namespace(), ID: a.JobID()}); !planned[key] {
			planned[key] = true
			command.Evals = append(command.Evals, a.Job.NewEval(newID(), cluster.TriggerAllocStop, now))
		}
	}
	if len(command.Stops) == 0 {
		return nil
	}
	command.At = now.UnixNano()
	_, err := m.core.Apply(ctx, command)
	return err
}
