// This file implements the routes that move and replace volumes, and record their backups.

package web

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/shares"
	"github.com/cluster/cluster/server/internal/storage/volumes"
)

func (h *storageHandler) volumeMoveEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.VolumeMove:     {write: h.withVolume(h.moveVolume), audit: "move volume"},
		api.VolumeNote:     {write: h.reportBackup, unaudited: true},
		api.VolumeProgress: {node: h.nodeOfMoveTarget, run: aboutVolume},
		api.VolumeFollow:   {node: h.nodeOfMoveSource},
		api.SelfVolume:     {write: h.handleVolumeReport},
	}
}

func (h *storageHandler) moveVolume(r *request, v *cluster.Volume) (writeResult, error) {
	to, err := cluster.ParseID(r.query.Get("node_id"))
	if err != nil || to.IsZero() {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "move volume %q: specify the destination with ?node_id=", v.Name)
	}
	r.auditObject(v.Namespace, v.Name)
	return volumeResult(h.volumes.Move(r.Context(), v, to))
}

func (h *storageHandler) replaceVolume(r *request, lost *cluster.Volume) (writeResult, error) {
	r.auditObject(lost.Namespace, lost.Name)
	for _, needs := range []api.Capability{api.CreateVolume, api.WriteVolume} {
		if err := h.requireCapability(r, needs, acl.Resource{Namespace: lost.Namespace}); err != nil {
			return writeResult{}, err
		}
	}
	node, err := r.optionalNodeID()
	if err != nil {
		return writeResult{}, err
	}
	done, err := h.volumes.Replace(r.Context(), lost, node)
	if err == nil {
		done.Warnings = append(done.Warnings, h.volumes.Repin(r.Context(), done.Volume, r.maySubmit)...)
	}
	return volumeResult(done, err)
}

func (r *request) maySubmit(job *cluster.Job) bool {
	return r.authorizer.May(api.SubmitJob, acl.Resource{Namespace: job.Namespace, Job: job.ID})
}

// handleVolumeReport handles a node's report of a move step or a backup result.
func (h *storageHandler) handleVolumeReport(r *request) (writeResult, error) {
	var req api.SelfVolumeRequest
	if err := r.decode("volume", &req); err != nil {
		return writeResult{}, err
	}
	v := h.Core.Snapshot().Volume(req.ID)
	if v == nil {
		return writeResult{value: api.VolumeResponse{}}, nil
	}
	if req.Backup != nil && (v.NodeID == r.caller.Node || v.Replication.StoredOn(r.caller.Node) || v.Share != nil && shares.Concerns(h.Core.Snapshot(), v, r.caller.Node)) {
		host := cluster.BackupHost{NodeID: r.caller.Node, Recipients: req.Recipients}
		return volumeResult(h.volumes.RecordBackup(r.Context(), v, req.Backup, host))
	}
	return volumeResult(h.volumes.AdvanceMove(r.Context(), v, r.caller.Node, req.Step, req.HostPath))
}

// nodeOfMoveTarget returns the node that the requested volume is moving to.
func (h *storageHandler) nodeOfMoveTarget(r *request) (cluster.ID, error) {
	v, err := h.requestedVolume(r)
	if err == nil && v.ClassMove.Active() {
		return v.NodeID, nil
	}
	if err == nil && v.Move == nil {
		err = cluster.Errorf(cluster.CodeNotFound, "volume %q is not being moved", v.Name)
	}
	if err != nil {
		return cluster.ID{}, err
	}
	return v.Move.To, nil
}

// nodeOfMoveSource returns the node that a volume is moving from.
func (h *storageHandler) nodeOfMoveSource(r *request) (cluster.ID, error) {
	id, err := cluster.ParseID(r.query.Get("volume"))
	if err != nil {
		return cluster.ID{}, err
	}
	v := h.Core.Snapshot().Volume(id)
	if v == nil {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "volume not found")
	}
	return volumes.MoveSource(v, r.caller.Node, r.query.Get("last") != "")
}

// maxHostname is the length limit of a DNS name.
const maxHostname = 253

// reportBackup records the result of a backup that a user made.
func (h *storageHandler) reportBackup(r *request) (writeResult, error) {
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
	holder := cluster.BackupHost{Hostname: host, Recipients: r.query["recipient"]}
	return volumeResult(h.volumes.RecordBackup(r.Context(), v, &reported, holder))
}
