// This file implements the routes of shared volumes, and of moves between storage classes.

package web

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/internal/storage/shares"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
)

func (h *storageHandler) sharedVolumeEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.ClassVolumeCreate: {write: h.createVolume, audit: "create volume", run: aboutNamespace},
		api.ShareRegister:     {write: h.registerShare, audit: "register volume", run: aboutNamespace},
		api.VolumeRelease:     {write: h.withVolume(h.releaseVolume), audit: "release claim on volume"},
		api.VolumeCheck:       {write: h.withVolume(h.checkSharedVolume), unaudited: true},
		api.VolumeClassMove:   {write: h.withVolume(h.moveVolumeToClass), audit: "move volume"},
		api.SelfShares:        {read: listOwnShares},
		api.SelfShare:         {write: h.serveOwnShare},
		api.NodeShare:         {node: h.nodeOfQuery},
	}
}

func (h *storageHandler) registerShare(r *request) (writeResult, error) {
	var req api.ShareRequest
	if err := r.decode("volume", &req); err != nil {
		return writeResult{}, err
	}
	v, err := h.checkVolume(r, req.Volume)
	if err != nil {
		return writeResult{}, err
	}
	if v.Share == nil {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "register volume %q: Share is required", v.Name)
	}
	// A share makes every node connect to a server, with any mount options.
	_, err = h.operatorSealer(r, sharesNoun)
	if err := cmp.Or(h.requireCapability(r, api.WriteOperator, acl.Resource{}), err, h.requireHostPaths(r, v.Share)); err != nil {
		return writeResult{}, err
	}
	return volumeResult(h.volumes.ProvisionShared(r.Context(), v, req.Credentials, func() { r.auditAction("update volume") }))
}

func (h *storageHandler) releaseVolume(r *request, v *cluster.Volume) (writeResult, error) {
	node, err := r.optionalNodeID()
	if err != nil || node.IsZero() {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "release volume %q: specify the claim's node with ?node_id=", v.Name)
	}
	force, err := r.boolParam("force")
	if err != nil {
		return writeResult{}, err
	}
	r.auditObject(v.Namespace, v.Name+" on node "+replicas.NodeName(h.Core.Snapshot(), node))
	done, err := h.volumes.EditShared(r.Context(), v.ID, r.requestID(), func(c *shares.Change) error { return c.Release(node, force) })
	if err != nil {
		err = fmt.Errorf("release volume %q: %w", v.Name, err)
	}
	return volumeResult(done, err)
}

func (h *storageHandler) checkSharedVolume(r *request, v *cluster.Volume) (writeResult, error) {
	results, err := h.volumes.CheckShared(r.Context(), v)
	if err != nil {
		err = fmt.Errorf("check volume %q: %w", v.Name, err)
	}
	return writeResult{value: results}, err
}

func (h *storageHandler) moveVolumeToClass(r *request, v *cluster.Volume) (writeResult, error) {
	r.auditObject(v.Namespace, v.Name)
	node, nodeErr := r.optionalNodeID()
	cancel, cancelErr := r.boolParam("cancel")
	if err := cmp.Or(nodeErr, cancelErr, h.requireCapability(r, api.CreateVolume, acl.Resource{Namespace: v.Namespace})); err != nil {
		return writeResult{}, err
	}
	var done volumes.Result
	var err error
	switch class := r.query.Get("class"); {
	case cancel:
		done, err = h.volumes.EditShared(r.Context(), v.ID, r.requestID(), func(c *shares.Change) error { c.CancelMove(); return nil })
	case class == "":
		err = cluster.Errorf(cluster.CodeInvalid, "specify the destination with ?class=")
	default:
		done, err = h.volumes.MoveToClass(r.Context(), v.ID, class, node, r.requestID())
	}
	if err != nil {
		err = fmt.Errorf("move volume %q: %w", v.Name, err)
	}
	return volumeResult(done, err)
}

func listOwnShares(r *request, sn *state.Snapshot) (readResult, error) {
	if r.stale {
		return readResult{}, cluster.Errorf(cluster.CodeInvalid, "list shared volumes: a stale record is not safe to act on: omit ?stale")
	}
	node, known, name := r.caller.Node, r.query.Get("volumes"), r.query.Get("name")
	wanted := func(v *cluster.Volume) bool {
		if name != "" {
			return v.Share != nil && v.Name == name && v.Namespace == r.namespace
		}
		return v.NodeID == node || v.Sharing.ClaimOf(node).Mode != cluster.ClaimNone || strings.Contains(known, v.ID.String())
	}
	return readResult{[]state.Key{state.TableKey(state.Volumes)}, func(api.Meta) (any, error) {
		list := []*cluster.Volume{}
		for _, v := range shares.Volumes(sn) {
			if wanted(v) {
				list = append(list, v)
			}
		}
		return list, nil
	}}, nil
}

func (h *storageHandler) serveOwnShare(r *request) (writeResult, error) {
	var req api.SelfShareRequest
	if err := r.decode("shared volume", &req); err != nil {
		return writeResult{}, err
	}
	response, index, err := h.volumes.ServeNode(r.Context(), r.caller.Node, req)
	return writeResult{value: response, index: index}, err
}
