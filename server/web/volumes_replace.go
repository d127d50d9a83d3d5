// This file implements replacing a volume whose node is lost.

package web

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// replaceVolume gives up a volume whose node is lost and creates one for a restore on another node.
//
// The replacement is created first and stays pending until the lost volume is deleted. So nothing is
// given up unless a node can take over, and a job never finds the name missing. A repeated request
// continues with the pending volume.
func (h *apiHandler) replaceVolume(r *request) (writeResult, error) {
	lost, err := h.requestedVolume(r)
	if err != nil {
		return writeResult{}, err
	}
	r.auditObject(lost.Namespace, lost.Name)
	for _, needs := range []api.Capability{api.CreateVolume, api.WriteVolume} {
		if err := h.requireCapability(r, needs, acl.Resource{Namespace: lost.Namespace}); err != nil {
			return writeResult{}, err
		}
	}
	var node cluster.ID
	if text := r.query.Get("node_id"); text != "" {
		if node, err = cluster.ParseID(text); err != nil {
			return writeResult{}, err
		}
	}
	warnings := noReplaceWarnings(h.Core.Snapshot(), lost)
	v, err := h.createReplacement(r.Context(), lost, node)
	if err != nil {
		return writeResult{}, cluster.Errorf(cluster.CodeOf(err), "replace volume %q: %w", lost.Name, err)
	}
	if err := checkReplaceable(h.Core.Snapshot(), lost); err != nil { // the node has returned meanwhile
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "replace volume %q: %w; `cluster volume delete %s` removes the unused replacement", lost.Name, err, v.ID.Short())
	}
	if err := h.abandonVolume(r.Context(), lost); err != nil {
		return writeResult{}, err
	}
	ready := *v
	ready.State = cluster.VolumeReady
	done, err := h.storeVolume(r.Context(), v, &ready)
	if err != nil {
		return writeResult{}, err
	}
	ready.HostPath = "" // as namesakes expects it of a volume that was not registered
	warnings = append(warnings, h.duplicateNameWarnings(&ready)...)
	return writeResult{value: api.VolumeResponse{Volume: h.Core.Snapshot().Volume(v.ID), Warnings: strings.Join(warnings, "\n")}, index: done.index}, nil
}

// checkReplaceable refuses to give up a volume that is available, or whose tasks are being fenced.
func checkReplaceable(sn *state.Snapshot, v *cluster.Volume) error {
	if !v.Lost(sn.Node(v.Holder())) {
		return cluster.Errorf(cluster.CodeRejected, "its node is not down, so nothing was changed: see `cluster volume status %s`", v.ID.Short())
	}
	for a := range sn.VolumeUsers(v) {
		if d := a.Group().Disconnect; d != nil && d.StopOnClientAfter > 0 {
			return cluster.Errorf(cluster.CodeRejected, "allocation %s of job %q may run until its stop_on_client_after of %s has passed: try again then", a.ID.Short(), a.JobID(), d.StopOnClientAfter)
		}
	}
	if v.Move != nil {
		return cluster.Errorf(cluster.CodeRejected, "it was being moved: cancel that with `cluster volume move %s -to %s`, and try again", v.ID.Short(), v.Move.From.Short())
	}
	return nil
}

// createReplacement creates the directory that replaces lost, and returns it as a pending volume.
func (h *apiHandler) createReplacement(ctx context.Context, lost *cluster.Volume, node cluster.ID) (*cluster.Volume, error) {
	v, err := h.placeReplacement(ctx, lost, node)
	if err != nil {
		return nil, err
	}
	made, nodeRequest := new(cluster.Volume), *v
	nodeRequest.RequestedCapacityMaxBytes = 0 // see boundless
	if err := h.sendVolumeRequest(ctx, v.NodeID, http.MethodPut, &nodeRequest, made); err != nil {
		if cluster.CodeOf(err) != cluster.CodeUnavailable { // else the node may have created it
			if _, deleteErr := h.Core.Apply(ctx, &state.DeleteVolume{At: time.Now().UnixNano(), ID: v.ID}); deleteErr != nil {
				return nil, deleteErr
			}
		}
		return nil, cmp.Or(h.oldCopyConflict(err, v.NodeID, v), fmt.Errorf("create it on node %s: %w", h.nodeName(v.NodeID), err))
	}
	next := *v
	next.HostPath, next.CapacityBytes = made.HostPath, made.CapacityBytes
	return &next, nil
}

// placeReplacement stores the pending replacement, unless an earlier attempt has left a usable one.
func (h *apiHandler) placeReplacement(ctx context.Context, lost *cluster.Volume, node cluster.ID) (*cluster.Volume, error) {
	h.volumePlacement.mu.Lock()
	defer h.volumePlacement.mu.Unlock()
	sn := h.Core.Snapshot()
	if err := checkReplaceable(sn, lost); err != nil {
		return nil, err
	}
	for v := range sn.Volumes(lost.Namespace) {
		n := sn.Node(v.NodeID)
		if v.Name == lost.Name && v.State == cluster.VolumePending && v.Parameters[contentParameter] == contentBackup && n != nil && n.Alive() && (node.IsZero() || node == n.ID) {
			return v, nil
		}
	}
	v := *lost
	v.ID, v.NodeID, v.State, v.PluginID, v.HostPath = cluster.IDFrom(randomSeed(), 0), node, cluster.VolumePending, cluster.VolumeFolder, ""
	v.Parameters = map[string]string{contentParameter: contentBackup}
	maps.Copy(v.Parameters, lost.Parameters)
	if !node.IsZero() { // the operator's choice overrides rules that may only fit the lost node
		v.Constraints, v.NodePool = nil, ""
	}
	target, err := replacementNode(sn, lost, &v)
	if err != nil {
		return nil, err
	}
	v.NodeID, v.NodePool = target.ID, target.NodePool
	if _, err := h.Core.Apply(ctx, &state.UpsertVolume{At: time.Now().UnixNano(), Volume: &v}); err != nil {
		return nil, err
	}
	return h.Core.Snapshot().Volume(v.ID), nil
}

// replacementNode is the node that v names, or else one that can run the allocations of lost. It
// prefers a node that has their other volumes, which may have been restored a moment ago.
func replacementNode(sn *state.Snapshot, lost, v *cluster.Volume) (*cluster.Node, error) {
	volumes := slices.Collect(sn.Volumes(cluster.AllNamespaces))
	if !v.NodeID.IsZero() {
		return scheduler.PlaceVolume(v, slices.Collect(sn.Nodes()), volumes)
	}
	nodes, companions := nodesWithoutCopy(sn, v), map[string]bool{}
	for _, a := range lastUsers(sn, lost) {
		nodes = slices.DeleteFunc(nodes, func(n *cluster.Node) bool { return scheduler.Infeasible(a, n) != "" })
		for _, request := range a.Group().Volumes {
			companions[request.SourceFor(int(a.Index))] = true
		}
	}
	preferred := slices.DeleteFunc(slices.Clone(nodes), func(n *cluster.Node) bool {
		return !slices.ContainsFunc(volumes, func(other *cluster.Volume) bool {
			return other.NodeID == n.ID && other.Namespace == v.Namespace && companions[other.Name]
		})
	})
	if target, err := scheduler.PlaceVolume(v, preferred, volumes); err == nil {
		return target, nil
	}
	target, err := scheduler.PlaceVolume(v, nodes, volumes)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeRejected, "no other node suits the volume and its jobs, so nothing was changed: add a node, or choose one with -node (%v)", err)
	}
	return target, nil
}

// lastUsers are the allocations that had the volume and have no successor, of jobs that still run.
func lastUsers(sn *state.Snapshot, v *cluster.Volume) (users []*cluster.Allocation) {
	for job := range sn.Jobs(v.Namespace, "") {
		for a := range sn.AllocsByJob(job.Namespace, job.ID) {
			if !job.Stop && a.Uses(v) && a.Details().NextAllocation.IsZero() && (a.Occupies() || a.ClientStatus == cluster.ClientLost) {
				users = append(users, a)
			}
		}
	}
	return users
}

// noReplaceWarnings name the jobs that the scheduler does not restart while their node is only down.
func noReplaceWarnings(sn *state.Snapshot, v *cluster.Volume) (warnings []string) {
	for _, a := range lastUsers(sn, v) {
		if n := sn.Node(a.NodeID); n != nil && a.Group().Unique() {
			warnings = append(warnings, fmt.Sprintf("job %q has disconnect { replace = false }, so it starts only when node %s is back or removed: "+
				"make sure that the node is off, then run `cluster operator member remove %s`", a.JobID(), n.Name, n.ID.Short()))
		}
	}
	return warnings
}

// abandonVolume marks the volume's allocations as lost and deletes it from the state. Its node stops
// them when it returns, and keeps the data as an old copy.
func (h *apiHandler) abandonVolume(ctx context.Context, v *cluster.Volume) error {
	if err := h.markUsersLost(ctx, h.Core.Snapshot(), v); err != nil {
		return err
	}
	_, err := h.Core.Apply(ctx, &state.DeleteVolume{At: time.Now().UnixNano(), ID: v.ID})
	return err
}
