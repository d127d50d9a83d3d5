// This file implements updating a volume's settings.

package volumes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// updatedVolume is v with the settings that a create or register request asks for. A request that
// has the volume's ID and any setting replaces them all; any other changes only those that it has.
func updatedVolume(v, want *cluster.Volume) *cluster.Volume {
	parameters := maps.Clone(want.Parameters)
	delete(parameters, cluster.RestoreParameter) // an update cannot change it
	all := !want.ID.IsZero() && !sameSettings(want, &cluster.Volume{})
	next := *v
	if all || len(want.RequestedCapabilities) > 0 {
		next.RequestedCapabilities = want.RequestedCapabilities
	}
	if all || len(want.Constraints) > 0 {
		next.Constraints = want.Constraints
	}
	if all || want.RequestedCapacityMinBytes > 0 {
		next.RequestedCapacityMinBytes = want.RequestedCapacityMinBytes
	}
	if all || want.RequestedCapacityMaxBytes > 0 {
		next.RequestedCapacityMaxBytes = want.RequestedCapacityMaxBytes
	}
	next.Parameters = map[string]string{}
	for name, value := range v.Parameters {
		if !all || name == cluster.RestoreParameter {
			next.Parameters[name] = value
		}
	}
	maps.Copy(next.Parameters, parameters)
	return &next
}

// sameSettings compares everything that an update can change.
func sameSettings(a, b *cluster.Volume) bool {
	return sameOnNode(a, b) && slices.Equal(a.Constraints, b.Constraints) && a.RequestedCapacityMaxBytes == b.RequestedCapacityMaxBytes
}

// sameOnNode compares the settings that the volume's node acts on.
func sameOnNode(a, b *cluster.Volume) bool {
	return sameAccess(a, b) && maps.Equal(a.Parameters, b.Parameters) && a.RequestedCapacityMinBytes == b.RequestedCapacityMinBytes
}

// sameAccess compares access modes. There is only one attachment mode, which may be left out.
func sameAccess(a, b *cluster.Volume) bool {
	return slices.EqualFunc(a.RequestedCapabilities, b.RequestedCapabilities, func(x, y cluster.VolumeCapability) bool { return x.AccessMode == y.AccessMode })
}

// checkIdentity refuses a request that has the ID of v and another name, node or path.
func checkIdentity(v, want *cluster.Volume) error {
	problem := ""
	switch {
	case v.Namespace != want.Namespace:
		problem = "its ID belongs to a volume in another namespace, and a namespace cannot be changed"
	case v.Name != want.Name:
		problem = fmt.Sprintf("its ID belongs to volume %q, which cannot be renamed: restore a backup under the new name", v.Name)
	case !want.NodeID.IsZero() && want.NodeID != v.NodeID:
		problem = "an update cannot change its node: use `cluster volume move`"
	case want.HostPath != "" && want.HostPath != v.HostPath:
		problem = "an update cannot change its path: delete the volume and register the other directory"
	default:
		return nil
	}
	return cluster.Errorf(cluster.CodeInvalid, "update volume %q: %s", want.Name, problem)
}

// updateObstacle is why v cannot become next, "" if it can.
func updateObstacle(sn *state.Snapshot, v, next *cluster.Volume) string {
	node := sn.Node(v.NodeID)
	switch {
	case v.Move != nil, v.ClassMove != nil:
		return "it is being moved: try again when the move is done"
	case v.Lost(node):
		return v.LostReason(node) + ": try again when the volume is available"
	case next.RequestedCapacityMaxBytes > 0 && next.RequestedCapacityMinBytes > next.RequestedCapacityMaxBytes:
		return "capacity_max would be less than capacity_min"
	}
	for _, c := range next.Constraints {
		if !slices.Contains(v.Constraints, c) && !c.Matches(node) {
			return fmt.Sprintf("its node %s does not meet the constraint %s: move it first with `cluster volume move`", node.Name, c)
		}
	}
	if !sameAccess(v, next) {
		for a := range sn.VolumeUsers(v) {
			return fmt.Sprintf("its access modes cannot change while allocation %s of job %q uses it: stop the job first",
				a.ID.Short(), a.JobID())
		}
	}
	return ""
}

// planUpdate returns v with the settings of a create or register request, or nil if it has them.
func planUpdate(sn *state.Snapshot, v, want *cluster.Volume) (*cluster.Volume, error) {
	next := updatedVolume(v, want)
	if pool := want.NodePool; pool != "" && pool != cluster.AllNodePool && pool != v.NodePool {
		if node := sn.Node(v.NodeID); node == nil || node.NodePool != pool {
			return nil, fmt.Errorf("it exists on node %s, which is not in node pool %q: use `cluster volume move`",
				replicas.NodeName(sn, v.NodeID), pool)
		}
		next.NodePool = pool
	}
	if sameSettings(v, next) && v.NodePool == next.NodePool {
		return nil, nil
	}
	if obstacle := updateObstacle(sn, v, next); obstacle != "" {
		return nil, errors.New(obstacle)
	}
	return next, nil
}

// updateVolume applies a create or register request to a volume that is ready, or refuses it.
func (m *Manager) updateVolume(ctx context.Context, v, want *cluster.Volume, onUpdate func()) (Result, error) {
	next, err := planUpdate(m.core.Snapshot(), v, want)
	if next != nil {
		err = checkQuota(m.core.Snapshot(), next)
	}
	if err == nil && next != nil && !sameOnNode(v, next) {
		err = m.updateOnNode(ctx, next)
	}
	if err != nil {
		return Result{}, cluster.Errorf(cluster.CodeInvalid, "update volume %q: %v", v.Name, err)
	}
	if next == nil {
		return Result{Volume: v, Index: v.ModifyIndex}, nil
	}
	m.placementMu.Lock() // not held while the node was asked, which can take long
	defer m.placementMu.Unlock()
	if err := checkQuota(m.core.Snapshot(), next); err != nil {
		return Result{}, fmt.Errorf("update volume %q: %w", v.Name, err)
	}
	onUpdate()
	result, err := m.storeVolume(ctx, v, next)
	result.Warnings = capacityWarnings(next)
	return result, err
}

// updateOnNode has the volume's node apply its name and settings.
func (m *Manager) updateOnNode(ctx context.Context, v *cluster.Volume) error {
	applied, err := m.nodes.Update(ctx, v.NodeID, v)
	if err != nil {
		return err
	}
	if !sameOnNode(v, applied) {
		return cluster.Errorf(cluster.CodeRejected, "node %s runs an older version, which cannot update volumes: "+
			"upgrade it first", m.nodeName(v.NodeID))
	}
	return nil
}

// SetBackupPolicy sets the volume's own policy, or removes it if p is nil. Its node need not be up.
func (m *Manager) SetBackupPolicy(ctx context.Context, v *cluster.Volume, p *cluster.BackupPolicy) (done Result, err error) {
	sn, next := m.core.Snapshot(), *v
	if p != nil {
		if err := backups.Settings(sn).CheckPolicy(*p); err != nil {
			return done, fmt.Errorf("set backup policy of volume %q: %w", v.Name, err)
		}
	}
	if !v.BackupPolicy.Equal(p) { // a new ModifyTime would hide an overdue backup
		next.BackupPolicy = p
	}
	done, err = m.storeVolume(ctx, v, &next)
	done.Warnings = backups.Warnings(sn, &next)
	return done, err
}
