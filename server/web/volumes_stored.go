// This file implements the routes that list, create and restore stored backups.

package web

import (
	"cmp"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
)

func (h *storageHandler) storedBackupEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.VolumeBackupsList:   {read: h.listVolumeBackups},
		api.VolumeRecover:       {write: h.withVolume(h.recoverVolume), audit: "restore volume"},
		api.VolumeRecoverFrom:   {write: h.withVolume(h.recoverVolume), audit: "restore volume"},
		api.VolumeRecoveryRead:  {read: h.readVolumeRecovery},
		api.NodeArchiveTest:     {node: h.nodeOfQuery},
		api.NodeArchiveList:     {node: h.nodeOfQuery},
		api.NodeArchiveVerify:   {node: h.nodeOfQuery},
		api.NodeResticVolumes:   {node: h.nodeOfQuery},
		api.NodeArchiveDisk:     {node: h.nodeOfQuery},
		api.NodeArchiveRead:     {node: h.nodeOfQuery},
		api.NodeArchiveFind:     {node: h.nodeOfQuery},
		api.NodeArchiveFiles:    {node: h.nodeOfQuery},
		api.NodeArchiveExtract:  {node: h.nodeOfQuery},
		api.StoredBackupsList:   {node: h.nodeOfVolume, run: aboutVolume},
		api.StoredBackupCreate:  {node: h.nodeOfBackupOperation, audit: "back up volume", run: aboutVolume},
		api.StoredBackupRestore: {node: h.nodeOfBackupOperation, audit: "restore volume"},
	}
}

func (h *storageHandler) nodeOfBackupOperation(r *request) (cluster.ID, error) {
	v, err := h.requestedVolume(r)
	if err != nil {
		return cluster.ID{}, err
	}
	if reason := v.LostReason(h.Core.Snapshot().Node(v.Holder())); reason != "" {
		return cluster.ID{}, cluster.Errorf(cluster.CodeRejected, "volume %q is unavailable: %s: "+
			"`cluster volume status %s` shows how to restore it", v.Name, reason, v.ID.Short())
	}
	if v.Move != nil {
		return cluster.ID{}, cluster.Errorf(cluster.CodeRejected, "volume %q is being moved to another node: wait until the move is done", v.Name)
	}
	r.subject = auditSubject{v.Namespace, v.Name}
	if r.route == api.StoredBackupRestore {
		r.subject.object += fmt.Sprintf(" from %.200s", r.query.Get("backup"))
	}
	return h.nodeOfVolume(r)
}

func (h *storageHandler) listVolumeBackups(r *request, sn *state.Snapshot) (readResult, error) {
	id, err := r.pathID("volume")
	v := sn.Volume(id)
	if v == nil {
		return notFoundResult("volume", state.VolumeKey(id)), err
	}
	return readResult{[]state.Key{state.VolumeKey(id)}, func(api.Meta) (any, error) {
		return h.volumes.ListBackups(r.Context(), h.archiveClient(r), v), nil
	}}, nil
}

func (h *storageHandler) recoverVolume(r *request, v *cluster.Volume) (writeResult, error) {
	req := volumes.RecoverRequest{Volume: v, Client: h.archiveClient(r), MaySubmit: r.maySubmit}
	if r.decode("restore", &req.VolumeRecoverRequest) != nil { // the decoder's error may quote the identity
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, `read request: expected {"Backup": "…", "Lost": true, "Identity": "…"}`)
	}
	r.auditObject(v.Namespace, fmt.Sprintf("%s from %.200s", v.Name, req.Backup))
	if req.Path != "" {
		r.auditObject(v.Namespace, fmt.Sprintf("%s:%.200q from %.200s", v.Name, req.Path, req.Backup))
	}
	source := cmp.Or(req.From, &api.BackupSource{Namespace: v.Namespace})
	search, err := h.backupSearch(r, source.Namespace, source.Name)
	if err == nil && req.From != nil {
		err = h.requireCapability(r, api.ReadFS, acl.Resource{Namespace: source.Namespace})
	}
	if req.Operator = search.Operator; err != nil {
		return writeResult{}, err
	}
	if req.Lost {
		r.auditAction("restore lost volume")
		for _, needs := range []api.Capability{api.VolumeReplace.Needs, api.CreateVolume} {
			if err := h.requireCapability(r, needs, acl.Resource{Namespace: v.Namespace}); err != nil {
				return writeResult{}, err
			}
		}
	}
	// The restore outlives the request, so an empty entry records the audit note.
	result, err := h.Core.Apply(r.Context(), &state.SwapMeta{At: time.Now().UnixNano(), RequestID: r.requestID()})
	if err != nil {
		return writeResult{}, err
	}
	op := h.volumes.Recovery(v.Namespace, v.ID)
	if op == nil || !result.Repeated {
		op, err = h.volumes.Recover(r.Context(), req)
	}
	return writeResult{op, result.Index}, err
}

func (h *storageHandler) readVolumeRecovery(r *request, sn *state.Snapshot) (readResult, error) {
	id, err := r.pathID("volume")
	return staticResult(h.volumes.Recovery(r.resource(sn).Namespace, id), state.VolumeKey(id)), err
}
