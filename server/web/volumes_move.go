// This file implements moving volumes between nodes, and recording their backups.

package web

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) volumeMoveEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.VolumeMove:     {write: h.moveVolume},
		api.VolumeNote:     {write: h.reportBackup},
		api.VolumeProgress: {node: h.nodeOfMoveTarget},
		api.VolumeFollow:   {node: h.nodeOfMoveSource},
		api.SelfVolume:     {write: h.handleVolumeReport},
	}
}

// requestedVolume returns the volume that the path names.
func (h *apiHandler) requestedVolume(r *request) (*cluster.Volume, error) {
	id, err := r.pathID("volume")
	if err != nil {
		return nil, err
	}
	v := h.Core.Snapshot().Volume(id)
	if v == nil {
		return nil, cluster.Errorf(cluster.CodeNotFound, "volume not found")
	}
	return v, nil
}

// moveVolume starts moving a volume to another node. Naming the source node cancels a move in
// progress.
func (h *apiHandler) moveVolume(r *request) (writeResult, error) {
	v, err := h.requestedVolume(r)
	if err != nil {
		return writeResult{}, err
	}
	to, err := cluster.ParseID(r.query.Get("node_id"))
	if err != nil || to.IsZero() {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "move volume %q: specify the destination with ?node_id=", v.Name)
	}
	r.auditObject(v.Namespace, v.Name)
	if v.Move == nil && v.NodeID == to {
		return writeResult{value: api.VolumeResponse{Volume: v}, index: v.ModifyIndex}, nil
	}
	next, begins := *v, v.Move == nil
	switch {
	case v.Move != nil && v.Move.From == to:
		next.NodeID, next.Move = to, nil
		done, err := h.storeVolume(r.Context(), v, &next)
		if err == nil && v.NodeID != to {
			err = h.stopVolumeUsers(r.Context(), v, v.Move.To, to)
		}
		return done, err
	case v.Move != nil && v.Move.To != to:
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "move volume %q: it is already being moved to node %s: wait until the move is done, or cancel it by moving the volume to node %s", v.Name, h.nodeName(v.Move.To), h.nodeName(v.Move.From))
	case begins:
		if err := h.checkMove(v, to); err != nil {
			return writeResult{}, err
		}
		next.Move = &cluster.VolumeMove{From: v.NodeID, To: to, Since: time.Now().UnixNano()}
		if _, err := h.storeVolume(r.Context(), v, &next); err != nil {
			return writeResult{}, err
		}
		if v = h.Core.Snapshot().Volume(v.ID); v == nil || v.Move == nil {
			return writeResult{}, cluster.Errorf(cluster.CodeConflict, "move volume: it was modified concurrently")
		}
	}
	nodeRequest := *v
	nodeRequest.HostPath, nodeRequest.State, nodeRequest.RequestedCapacityMaxBytes = "", cluster.VolumePending, 0 // see boundless
	if err := h.sendVolumeRequest(r.Context(), to, http.MethodPut, &nodeRequest, nil); err != nil {
		if !begins && cluster.CodeOf(err) == cluster.CodeUnavailable { // the node already has the request, and resumes when it is back
			return writeResult{value: api.VolumeResponse{Volume: v}, index: v.ModifyIndex}, nil
		}
		if begins { // undo the move
			back := *v
			back.Move = nil
			if _, revertErr := h.storeVolume(r.Context(), v, &back); revertErr != nil {
				h.Logger.Warn("volume "+v.Name+" is marked as moving but is not being moved; move it to its current node to clear this", "err", revertErr)
			}
		}
		if conflict := h.oldCopyConflict(err, to, v); conflict != nil {
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "move volume %q: %w", v.Name, conflict)
		}
		return writeResult{}, cluster.Errorf(cluster.CodeOf(err), "move volume %q: node %s did not accept it: %w", v.Name, h.nodeName(to), err)
	}
	return writeResult{value: api.VolumeResponse{Volume: v}, index: v.ModifyIndex}, nil
}

// checkMove returns an error if the volume cannot move to the node. It changes nothing.
func (h *apiHandler) checkMove(v *cluster.Volume, to cluster.ID) error {
	sn := h.Core.Snapshot()
	if v.State != cluster.VolumeReady {
		return cluster.Errorf(cluster.CodeRejected, "move volume %q: it is %s: `cluster volume status %s` shows details", v.Name, v.State, v.Name)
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
			return cluster.Errorf(cluster.CodeRejected, "move volume %q: node %s has the data but is unreachable: wait for it, or restore a backup into a new volume", v.Name, h.nodeName(id))
		}
		if _, configured := n.HostVolume(v.Name); configured {
			return cluster.Errorf(cluster.CodeRejected, "move volume %q: node %s has a configured host_volume with that name, which would take precedence: rename one of them", v.Name, n.Name)
		}
	}
	for a := range sn.VolumeUsers(v) {
		if lack := scheduler.Infeasible(a, sn.Node(to)); lack != "" && a.DesiredStatus == cluster.DesiredRun {
			return cluster.Errorf(cluster.CodeRejected, "move volume %q: job %q uses it, and cannot run on node %s: %s", v.Name, a.JobID(), h.nodeName(to), lack)
		}
	}
	return nil
}

// storeVolume replaces v with next, unless the volume has changed meanwhile.
func (h *apiHandler) storeVolume(ctx context.Context, v, next *cluster.Volume) (writeResult, error) {
	result, err := h.Core.Apply(ctx, &state.UpsertVolume{At: time.Now().UnixNano(), Volume: next, Seen: v.ModifyIndex})
	if err != nil {
		return writeResult{}, err
	}
	return writeResult{value: api.VolumeResponse{Volume: h.Core.Snapshot().Volume(v.ID)}, index: result.Index}, nil
}

// handleVolumeReport handles a node's report of a move step or a backup result.
func (h *apiHandler) handleVolumeReport(r *request) (writeResult, error) {
	var req api.SelfVolumeRequest
	if err := r.decode("volume", &req); err != nil {
		return writeResult{}, err
	}
	v := h.Core.Snapshot().Volume(req.ID)
	if v == nil {
		return writeResult{value: api.VolumeResponse{}}, nil
	}
	next := *v
	mine := v.Move != nil && v.Move.To == r.caller.Node
	switch {
	case req.Backup != nil && v.NodeID == r.caller.Node:
		return h.recordBackup(r.Context(), v, req.Backup, cluster.BackupHost{NodeID: v.NodeID, Recipients: req.Recipients})
	case req.Step == cluster.VolumeTake && mine:
		if next.NodeID = v.Move.To; v.NodeID != v.Move.To {
			if _, err := h.storeVolume(r.Context(), v, &next); err != nil {
				return writeResult{}, err
			}
		}
		return writeResult{value: api.VolumeResponse{Volume: h.Core.Snapshot().Volume(v.ID)}}, h.stopVolumeUsers(r.Context(), v, v.Move.From, v.Move.To)
	case req.Step == cluster.VolumeHave && mine && v.NodeID == v.Move.To:
		next.Move, next.HostPath = nil, req.HostPath
	default:
		return writeResult{value: api.VolumeResponse{Volume: v}}, nil
	}
	return h.storeVolume(r.Context(), v, &next)
}

// stopVolumeUsers stops the allocations that use the volume on node from, and creates evaluations
// that restart them on node to.
func (h *apiHandler) stopVolumeUsers(ctx context.Context, v *cluster.Volume, from, to cluster.ID) error {
	before := *v
	before.NodeID = from
	command, planned, now := &state.StopAllocs{}, map[cluster.JobKey]bool{}, time.Now()
	for a := range h.Core.Snapshot().VolumeUsers(&before) {
		if a.DesiredStatus != cluster.DesiredRun {
			continue
		}
		command.Stops = append(command.Stops, cluster.Stop{ID: a.ID, Description: "its volume " + v.Name + " is moving to node " + h.nodeName(to)})
		if key := (cluster.JobKey{Namespace: a.Namespace(), ID: a.JobID()}); !planned[key] {
			planned[key] = true
			command.Evals = append(command.Evals, a.Job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerAllocStop, now))
		}
	}
	if len(command.Stops) == 0 {
		return nil
	}
	command.At = now.UnixNano()
	_, err := h.Core.Apply(ctx, command)
	return err
}

// nodeOfMoveTarget returns the node that the requested volume is moving to.
func (h *apiHandler) nodeOfMoveTarget(r *request) (cluster.ID, error) {
	v, err := h.requestedVolume(r)
	if err == nil && v.Move == nil {
		err = cluster.Errorf(cluster.CodeNotFound, "volume %q is not being moved", v.Name)
	}
	if err != nil {
		return cluster.ID{}, err
	}
	return v.Move.To, nil
}

// nodeOfMoveSource returns the node that a volume is moving from. Only the destination may call it,
// and may request the final pass only after the tasks were told to stop.
func (h *apiHandler) nodeOfMoveSource(r *request) (cluster.ID, error) {
	id, err := cluster.ParseID(r.query.Get("volume"))
	if err != nil {
		return cluster.ID{}, err
	}
	v := h.Core.Snapshot().Volume(id)
	if v == nil {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "volume not found")
	}
	if v.Move == nil || v.Move.To != r.caller.Node || r.query.Get("last") != "" && v.NodeID != v.Move.To {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "volume %q is not being moved to this node", v.Name) // the leader's state may be newer
	}
	return v.Move.From, nil
}

// reportBackup records the result of a backup that a user made.
func (h *apiHandler) reportBackup(r *request) (writeResult, error) {
	var reported cluster.VolumeBackup
	if err := r.decode("backup", &reported); err != nil {
		return writeResult{}, err
	}
	v, err := h.requestedVolume(r)
	if err != nil {
		return writeResult{}, err
	}
	r.auditObject(v.Namespace, v.Name)
	host := r.query.Get("hostname")
	if len(host) > maxHostname {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "record backup of volume %q: hostname is longer than %d bytes: shorten or omit it", v.Name, maxHostname)
	}
	return h.recordBackup(r.Context(), v, &reported, cluster.BackupHost{Hostname: host, Recipients: r.query["recipient"]})
}

// mergeBackupStatus returns the backup status after another attempt. A failure keeps the last
// successful backup.
func mergeBackupStatus(before, reported *cluster.VolumeBackup) *cluster.VolumeBackup {
	next := *reported
	if next.At == 0 && before != nil {
		next.At, next.Place, next.Bytes = before.At, before.Place, before.Bytes
	}
	return &next
}
