// This file implements replacing a volume whose node is lost.

package volumes

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// Replace gives up a volume whose node is lost and creates one for a restore on another node.
// node is the operator's choice of that node, or zero.
//
// The replacement is created first and stays pending until the lost volume is deleted. So nothing is
// given up unless a node can take over, and a job never finds the name missing. A repeated request
// continues with the pending volume. Only a replacement on the same node comes second, because a node
// has one volume of each name.
func (m *Manager) Replace(ctx context.Context, lost *cluster.Volume, node cluster.ID) (Result, error) {
	warnings := noReplaceWarnings(m.core.Snapshot(), lost)
	if lost.Replication != nil {
		done, obstacle, err := m.replaceReplicated(ctx, lost, node)
		if err != nil {
			return Result{}, fmt.Errorf("replace volume %q: %w", lost.Name, err)
		}
		if obstacle == nil {
			done.Warnings = append(warnings, backups.Warnings(m.core.Snapshot(), done.Volume)...)
			return done, nil
		}
		warnings = append(warnings, fmt.Sprintf("volume %q is no longer replicated (%v): "+
			"convert it again with `cluster volume create -replicas 2` or `cluster compose up`", lost.Name, obstacle))
	}
	if lost.Share != nil {
		if err := m.checkShareLost(ctx, lost); err != nil {
			return Result{}, fmt.Errorf("replace volume %q: %w", lost.Name, err)
		}
		lost = cmp.Or(m.core.Snapshot().Volume(lost.ID), lost) // its node can have changed
		warnings = append(warnings, fmt.Sprintf("volume %q is now local, and the files in %s stay there: "+
			"share it again with `cluster volume move -class`", lost.Name, lost.Share))
	}
	inPlace := replacesInPlace(m.core.Snapshot(), lost, node)
	if inPlace {
		if err := m.abandonVolume(ctx, lost); err != nil {
			return Result{}, err
		}
		node = lost.NodeID
	}
	v, err := m.createReplacement(ctx, lost, node)
	if err != nil && inPlace {
		err = fmt.Errorf("%w; the volume is now an old copy, which `cluster volume adopt %s` brings back", err, lost.ID.Short())
	}
	if err != nil {
		return Result{}, cluster.Errorf(cluster.CodeOf(err), "replace volume %q: %w", lost.Name, err)
	}
	if !inPlace {
		if err := checkReplaceable(m.core.Snapshot(), lost); err != nil { // the node has returned meanwhile
			return Result{}, cluster.Errorf(cluster.CodeRejected, "replace volume %q: "+
				"%w; `cluster volume delete %s` removes the unused replacement", lost.Name, err, v.ID.Short())
		}
		if err := m.abandonVolume(ctx, lost); err != nil {
			return Result{}, err
		}
	}
	ready := *v
	ready.State = cluster.VolumeReady
	done, err := m.storeVolume(ctx, v, &ready)
	if err != nil {
		return Result{}, err
	}
	ready.HostPath = "" // a path would mark it as a registered directory
	done.Warnings = append(warnings, duplicateNameWarnings(m.core.Snapshot(), &ready)...)
	done.Warnings = append(done.Warnings, backups.Warnings(m.core.Snapshot(), &ready)...)
	if lapse, _ := backups.FindLapse(m.core.Snapshot(), &ready, time.Now()); lapse == backups.Ended {
		done.Warnings = append(done.Warnings, fmt.Sprintf("volume %q is no longer backed up, because no backup block of node %s "+
			"covers it: give it a policy with `cluster backup policy set`", v.Name, m.nodeName(v.NodeID)))
	}
	return done, nil
}

// checkReplaceable refuses to give up a volume that is available, or whose tasks are being fenced.
func checkReplaceable(sn *state.Snapshot, v *cluster.Volume) error {
	if r := v.Replication; r != nil && r.Secondary().CanTakeOver() {
		return cluster.Errorf(cluster.CodeRejected, "node %s has a current replica, so nothing was changed: "+
			"if the volume does not fail over, `cluster status` shows why", replicas.NodeName(sn, r.Secondary().NodeID))
	}
	if !v.Lost(sn.Node(v.Holder())) {
		return cluster.Errorf(cluster.CodeRejected, "its node is not down and its disk works, so nothing was changed: "+
			"see `cluster volume status %s`", v.ID.Short())
	}
	holder := sn.Node(v.Holder())
	unreachable := holder == nil || !holder.Alive() // a live node kills the tasks itself
	for a := range sn.VolumeUsers(v) {
		if d := a.Group().Disconnect; unreachable && d != nil && d.StopOnClientAfter > 0 {
			return cluster.Errorf(cluster.CodeRejected, "allocation %s of job %q may run until its stop_on_client_after of "+
				"%s has passed: try again then", a.ID.Short(), a.JobID(), d.StopOnClientAfter)
		}
	}
	if v.ClassMove.Active() {
		return cluster.Errorf(cluster.CodeRejected, "it was moving to class %s: cancel that with `cluster volume move -cancel %s`, and try again",
			v.ClassMove.Class, v.ID.Short())
	}
	if v.Move != nil {
		return cluster.Errorf(cluster.CodeRejected, "it was being moved: "+
			"cancel that with `cluster volume move %s -to %s`, and try again", v.ID.Short(), v.Move.From.Short())
	}
	return nil
}

// createReplacement creates the directory that replaces lost, and returns it as a pending volume.
func (m *Manager) createReplacement(ctx context.Context, lost *cluster.Volume, node cluster.ID) (*cluster.Volume, error) {
	v, err := m.placeReplacement(ctx, lost, node)
	if err != nil {
		return nil, err
	}
	made, err := m.createOnNode(ctx, v.NodeID, *v)
	if err != nil {
		if cluster.CodeOf(err) != cluster.CodeUnavailable { // else the node may have created it
			if _, deleteErr := m.core.Apply(ctx, &state.DeleteVolume{At: time.Now().UnixNano(), ID: v.ID}); deleteErr != nil {
				return nil, deleteErr
			}
		}
		return nil, cmp.Or(oldCopyConflict(m.core.Snapshot(), err, v.NodeID, v), fmt.Errorf("create it on node %s: %w",
			m.nodeName(v.NodeID), err))
	}
	next := *v
	next.HostPath, next.CapacityBytes = made.HostPath, made.CapacityBytes
	return &next, nil
}

// placeReplacement stores the pending replacement, unless an earlier attempt has left a usable one.
func (m *Manager) placeReplacement(ctx context.Context, lost *cluster.Volume, node cluster.ID) (*cluster.Volume, error) {
	m.placementMu.Lock()
	defer m.placementMu.Unlock()
	v, exists, err := planReplacement(m.core.Snapshot(), lost, node, newID())
	if err != nil || exists {
		return v, err
	}
	if gate, ok := m.core.(interface{ CheckSupported(state.Kind) error }); !ok || gate.CheckSupported(state.KindTypedFields) == nil {
		v.BackupHistory = backups.HistoryOfReplacement(lost, time.Now())
	}
	return m.storeNew(ctx, v)
}

// noReplaceWarnings name the jobs that the scheduler does not restart while their node is only down.
func noReplaceWarnings(sn *state.Snapshot, v *cluster.Volume) (warnings []string) {
	for _, a := range lastUsers(sn, v) {
		if n := sn.Node(a.NodeID); n != nil && !n.Alive() && a.Group().Unique() {
			warnings = append(warnings, fmt.Sprintf("job %q has disconnect { replace = false }, so it starts only when node %s is back or removed: "+
				"make sure that the node is off, then run `cluster operator member remove %s`", a.JobID(), n.Name, n.ID.Short()))
		}
	}
	return warnings
}
