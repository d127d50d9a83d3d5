// This file creates and registers volumes.

package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/internal/storage/shares"
	"github.com/cluster/cluster/server/state"
)

// Provision stores the volume as pending, has its node create it, and marks it ready. If the volume
// exists with other settings it is updated, and onUpdate is called before that is committed.
func (m *Manager) Provision(ctx context.Context, request *cluster.Volume, onUpdate func()) (Result, error) {
	want, err := shares.ResolveClass(m.core.Snapshot(), request)
	if err != nil {
		return Result{}, fmt.Errorf("create volume %q: %w", request.Name, err)
	}
	if v := shares.Existing(m.core.Snapshot(), want); want.Class != "" || v != nil && v.Share != nil {
		return m.ProvisionShared(ctx, want, nil, onUpdate)
	}
	if concernsReplication(m.core.Snapshot(), want) {
		return m.provisionReplicated(ctx, want, onUpdate)
	}
	v, err := m.place(ctx, want)
	if err != nil {
		return Result{}, err
	}
	if v.State == cluster.VolumeReady {
		return m.updateVolume(ctx, v, want, onUpdate)
	}
	made, err := m.createOnNode(ctx, v.NodeID, *v)
	if err != nil {
		switch cluster.CodeOf(err) {
		case cluster.CodeConflict:
			err = cmp.Or(oldCopyConflict(m.core.Snapshot(), err, v.NodeID, v), cluster.Errorf(cluster.CodeRejected, "%w: "+
				"specify that ID to get it back with its data", err))
			fallthrough
		case cluster.CodeInvalid, cluster.CodeRejected, cluster.CodeNotFound: // the node did not create it, and a retry would fail too
			_, deleteErr := m.core.Apply(ctx, &state.DeleteVolume{At: time.Now().UnixNano(), ID: v.ID})
			return Result{}, cmp.Or(deleteErr, err)
		}
		return Result{}, cluster.Errorf(cluster.CodeOf(err), "create volume %q: waiting for its node %s: "+
			"retry to continue, or delete the volume: %w", v.Name, m.nodeName(v.NodeID), err)
	}
	next := *v
	next.State, next.HostPath, next.CapacityBytes = cluster.VolumeReady, made.HostPath, made.CapacityBytes
	result, err := m.core.Apply(ctx, &state.UpsertVolume{At: time.Now().UnixNano(), Volume: &next, Seen: v.ModifyIndex})
	if err != nil {
		if now := m.core.Snapshot().Volume(v.ID); now == nil || now.State != cluster.VolumeReady { // otherwise a concurrent request has completed it
			return Result{}, err
		}
	}
	if now := m.core.Snapshot().Volume(v.ID); now != nil && !sameSettings(now, updatedVolume(now, want)) { // an earlier request left it pending
		return m.updateVolume(ctx, now, want, onUpdate)
	}
	sn := m.core.Snapshot()
	warnings := slices.Concat(capacityWarnings(v), duplicateNameWarnings(sn, v))
	return Result{Volume: sn.Volume(v.ID), Warnings: warnings, Index: result.Index}, nil
}

// place returns the requested volume if it exists, even as pending. Otherwise it stores a new one.
func (m *Manager) place(ctx context.Context, want *cluster.Volume) (*cluster.Volume, error) {
	m.placementMu.Lock()
	defer m.placementMu.Unlock()
	v, exists, err := planPlacement(m.core.Snapshot(), want, newID())
	if err != nil || exists {
		return v, err
	}
	if err := checkQuota(m.core.Snapshot(), v); err != nil {
		return nil, fmt.Errorf("create volume %q: %w", v.Name, err)
	}
	return m.storeNew(ctx, v)
}

// storeNew adds a volume to the state, and returns it as stored.
func (m *Manager) storeNew(ctx context.Context, v *cluster.Volume) (*cluster.Volume, error) {
	if _, err := m.core.Apply(ctx, &state.UpsertVolume{At: time.Now().UnixNano(), Volume: v}); err != nil {
		return nil, err
	}
	return m.core.Snapshot().Volume(v.ID), nil
}

// capacityWarnings warns of capacity_max, which volume files for Nomad often set but a directory
// cannot enforce.
func capacityWarnings(v *cluster.Volume) []string {
	if v.RequestedCapacityMaxBytes == 0 {
		return nil
	}
	return []string{fmt.Sprintf("volume %q: capacity_max is not enforced on a directory: "+
		"to enforce it, mount a file system of that size on the node and register it", v.Name)}
}

// duplicateNameWarnings warns of volumes with the same name on other nodes, because a job could
// start on the one without its data.
func duplicateNameWarnings(sn *state.Snapshot, v *cluster.Volume) []string {
	if v.HostPath != "" { // a registered directory may be shared by all nodes
		return nil
	}
	on := map[cluster.ID]bool{}
	for other := range sn.Volumes(v.Namespace) {
		on[other.NodeID] = on[other.NodeID] || other.Name == v.Name
	}
	var names []string
	for n := range sn.Nodes() {
		if _, configured := n.HostVolume(v.Name); n.ID != v.NodeID && (configured || on[n.ID]) {
			names = append(names, replicas.NodeName(sn, n.ID))
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	return []string{fmt.Sprintf("volume %q: another volume with that name and different data exists on %s: "+
		"a job that has not used either can start on any of them", v.Name, strings.Join(names, ", "))}
}
