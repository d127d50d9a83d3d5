// This file implements the routes of replicated volumes.

package web

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
)

func (h *storageHandler) replicaEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.ReplicatedVolumeCreate: {write: h.createVolume, audit: "create volume", run: aboutNamespace},
		api.VolumePromote:          {write: h.replicaOperation("promote", h.promoteReplica), audit: "promote replica of volume"},
		api.VolumeRebuild:          {write: h.replicaOperation("rebuild", h.volumes.Rebuild), audit: "rebuild replica of volume"},
		api.VolumeCompare:          {write: h.replicaOperation("compare", h.compareReplicas), audit: "compare replicas of volume"},
		api.SelfReplicas:           {read: listOwnReplicas},
		api.SelfReplicaChange:      {write: h.changeOwnReplica},
		api.SelfReplicaStatus:      {write: h.reportOwnReplica},
	}
}

// optionalNodeID returns ?node_id, or zero if it is absent.
func (r *request) optionalNodeID() (cluster.ID, error) {
	if text := r.query.Get("node_id"); text != "" {
		return cluster.ParseID(text)
	}
	return cluster.ID{}, nil
}

type replicaEdit func(ctx context.Context, id, node cluster.ID, requestID string) (volumes.Result, error)

// replicaOperation returns the handler of an operator's request about the volume in the path.
func (h *storageHandler) replicaOperation(verb string, run replicaEdit) func(*request) (writeResult, error) {
	return func(r *request) (writeResult, error) {
		v, err := h.requestedVolume(r)
		if err != nil {
			return writeResult{}, err
		}
		node, err := r.optionalNodeID()
		if err != nil {
			return writeResult{}, err
		}
		r.auditObject(v.Namespace, v.Name)
		if !node.IsZero() {
			r.auditObject(v.Namespace, v.Name+" on node "+replicas.NodeName(h.Core.Snapshot(), node))
		}
		done, err := run(r.Context(), v.ID, node, r.requestID())
		if err != nil {
			err = fmt.Errorf("%s volume %q: %w", verb, v.Name, err)
		}
		return volumeResult(done, err)
	}
}

func (h *storageHandler) promoteReplica(ctx context.Context, id, node cluster.ID, requestID string) (volumes.Result, error) {
	if node.IsZero() {
		return volumes.Result{}, cluster.Errorf(cluster.CodeInvalid, "specify the replica's node with ?node_id=")
	}
	return h.volumes.Edit(ctx, id, requestID, func(sn *state.Snapshot, v *cluster.Volume) ([]*cluster.Volume, error) {
		return nil, replicas.Promote(sn, v, node, time.Now())
	})
}

func (h *storageHandler) compareReplicas(ctx context.Context, id, _ cluster.ID, requestID string) (volumes.Result, error) {
	return h.volumes.Edit(ctx, id, requestID, func(_ *state.Snapshot, v *cluster.Volume) ([]*cluster.Volume, error) {
		return nil, replicas.Compare(v, time.Now())
	})
}

// checkRemovable refuses to revoke the membership of a node on whose replica a volume depends.
func checkRemovable(sn *state.Snapshot, node cluster.ID) error {
	var held []*cluster.Volume
	for v := range sn.Volumes(cluster.AllNamespaces) {
		if v.Replication.StoredOn(node) {
			held = append(held, replicas.Load(sn, v))
		}
	}
	if err := cluster.CheckRemovable(node, held); err != nil {
		return fmt.Errorf("remove node %s: %w; to give them up, run `cluster operator member remove -force %s`",
			replicas.NodeName(sn, node), err, node.Short())
	}
	return nil
}

func listOwnReplicas(r *request, sn *state.Snapshot) (readResult, error) {
	if r.stale {
		return readResult{}, cluster.Errorf(cluster.CodeInvalid, "list replicas: a stale record is not safe to act on: omit ?stale")
	}
	return readResult{[]state.Key{state.TableKey(state.Volumes)}, func(api.Meta) (any, error) {
		list, named := []*cluster.Volume{}, r.query.Get("volumes")
		for v := range sn.Volumes(cluster.AllNamespaces) {
			if v.Replication.StoredOn(r.caller.Node) || strings.Contains(named, v.ID.String()) {
				list = append(list, replicas.Load(sn, v))
			}
		}
		return list, nil
	}}, nil
}

// changeOwnReplica ignores the request ID: a repeated change must fail, as the record may have moved on.
func (h *storageHandler) changeOwnReplica(r *request) (writeResult, error) {
	var req api.ReplicaChangeRequest
	if err := r.decode("replica change", &req); err != nil {
		return writeResult{}, err
	}
	return volumeResult(h.volumes.Edit(r.Context(), req.VolumeID, "", func(_ *state.Snapshot, v *cluster.Volume) ([]*cluster.Volume, error) {
		return nil, replicas.Propose(v, r.caller.Node, req.Change, time.Now())
	}))
}

func (h *storageHandler) reportOwnReplica(r *request) (writeResult, error) {
	var req api.ReplicaStatusRequest
	if err := r.decode("replica status", &req); err != nil {
		return writeResult{}, err
	}
	done, err := h.volumes.Edit(r.Context(), req.VolumeID, "", func(_ *state.Snapshot, v *cluster.Volume) ([]*cluster.Volume, error) {
		return nil, replicas.Report(v, r.caller.Node, req.ReplicaID, req.Status)
	})
	return writeResult{value: struct{}{}, index: done.Index}, err
}
