// This file implements the routes that create, list and delete volumes and their claims.

package web

import (
	"cmp"
	"encoding/json"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
)

// storageHandler serves volumes, their backups and storage classes.
type storageHandler struct {
	*handlerBase
	volumes *volumes.Manager
	tester  *volumes.Tester
	// backupSettingsMu keeps a destination from being deleted while a policy that names it is stored.
	backupSettingsMu sync.Mutex
}

func (h *storageHandler) endpoints() map[api.Route]endpoint {
	return mergeEndpoints(h.volumeEndpoints(), h.volumeMoveEndpoints(), h.replicaEndpoints(), h.sharedVolumeEndpoints(),
		h.storageClassEndpoints(), h.storedBackupEndpoints(), h.backupBrowseEndpoints(), h.backupSettingsEndpoints(),
		h.backupTestEndpoints())
}

func (h *storageHandler) volumeEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.VolumesList:       {read: listVolumes, run: aboutNamespace},
		api.VolumeCreate:      {write: h.createVolume, audit: "create volume", run: aboutNamespace},
		api.VolumePut:         {write: h.createVolume, audit: "create volume"},
		api.VolumeRegister:    {write: h.registerVolume, audit: "register volume", run: aboutNamespace},
		api.VolumeRead:        {read: withPathID("volume", readVolume), run: aboutNamespace},
		api.VolumeDelete:      {write: h.deleteVolume, audit: "delete volume"},
		api.VolumeClaimsList:  {read: listVolumeClaims},
		api.VolumeClaimDelete: {write: h.deleteVolumeClaim, audit: "delete claim on volume"},
		api.VolumeReplace:     {write: h.withVolume(h.replaceVolume), audit: "replace lost volume"},
		api.VolumeCopiesList:  {read: listOldCopies},
		api.VolumeCopyDelete:  {write: h.deleteOldCopy, audit: "delete old copy of volume"},
		api.VolumeCopyAdopt:   {write: h.adoptOldCopy, audit: "adopt old copy of volume"},

		api.AnonymousVolumesList:  {read: listAnonymousVolumes, run: aboutNamespace},
		api.AnonymousVolumeDelete: {node: h.nodeOfAnonymousVolume, audit: "delete anonymous volume"},
	}
}

// withCreatedVolumes adds the node's dynamic volumes that the caller may read to those of its
// configuration.
func withCreatedVolumes(r *request, sn *state.Snapshot, view api.NodeView) api.NodeView {
	for v := range sn.Volumes(cluster.AllNamespaces) {
		_, taken := view.Volumes[v.Name]
		if v.NodeID == view.ID && v.Share == nil && v.State == cluster.VolumeReady && !taken && r.authorizer.May(api.ReadVolume, acl.Resource{Namespace: v.Namespace}) {
			view.Volumes[v.Name] = cluster.HostVolume{Name: v.Name, Path: v.HostPath, ID: v.ID.String()}
		}
	}
	return view
}

func listVolumes(r *request, sn *state.Snapshot) (readResult, error) {
	keys := []state.Key{state.TableKey(state.Volumes), state.TableKey(state.Nodes)}
	switch kind := r.query.Get("type"); kind {
	case "host":
	case "", "csi":
		return staticResult([]api.VolumeStub{}, keys...), nil // CSI plugins are not supported
	default:
		return readResult{}, cluster.Errorf(cluster.CodeNotFound, "volume type %.100q is not supported: use host", kind)
	}
	views := lister[cluster.Volume, api.VolumeStub]{
		cursor: func(v *cluster.Volume) cursor { return cursor{namespace: v.Namespace, id: v.ID.String()} },
		view: func(v *cluster.Volume) api.VolumeStub {
			v, lost := volumes.Reported(sn, v)
			stub := api.VolumeStub{Namespace: v.Namespace, ID: v.ID, Name: v.Name, PluginID: v.PluginID, NodePool: v.NodePool, NodeID: v.NodeID, CapacityBytes: v.CapacityBytes, Backup: v.Backup,
				State: v.State, CreateIndex: v.CreateIndex, CreateTime: v.CreateTime, ModifyIndex: v.ModifyIndex, ModifyTime: v.ModifyTime, NodeLost: lost,
				BackupPolicy: v.BackupPolicy}
			if v.Replication != nil {
				stub.RequestedCapacityMinBytes, stub.ReplicationSpec, stub.Replication = v.RequestedCapacityMinBytes, v.ReplicationSpec, v.Replication
			}
			stub.ClassMove = v.ClassMove
			if v.Share != nil {
				stub.Class, stub.Share, stub.Failover, stub.Sharing, stub.AccessMode = v.Class, v.Share, v.Failover, v.Sharing, v.WidestAccessMode()
			}
			return stub
		},
	}
	node, pool := r.query.Get("node_id"), r.query.Get("node_pool")
	requested := filterSeq(sn.Volumes(r.namespace), func(v *cluster.Volume) bool {
		return r.matchesPrefix(v.ID.String()) && (node == "" || v.NodeID.String() == node) && (pool == "" || v.NodePool == pool) && r.canList(acl.Resource{Namespace: v.Namespace})
	})
	return readResult{keys, func(api.Meta) (any, error) { return views.list(r, requested) }}, nil
}

func readVolume(r *request, sn *state.Snapshot, id cluster.ID) (readResult, error) {
	v := sn.Volume(id)
	if v == nil {
		return notFoundResult("volume", state.VolumeKey(id)), nil
	}
	return readResult{[]state.Key{state.VolumeKey(id), state.NodeKey(v.Holder())}, func(api.Meta) (any, error) {
		view := api.VolumeView{Allocations: []api.AllocListStub{}}
		view.Volume, view.NodeLost = volumes.Reported(sn, v)
		view.BackupRecipients = volumes.BackupHosts(sn, []*cluster.Volume{v})[v.ID].Recipients
		view.BackupSchedule = backups.Describe(sn, v)
		if view.NodeLost {
			view.Restore = new(volumes.AdviseRestore(sn, v, time.Now()))
		}
		for a := range sn.VolumeUsers(v) {
			if r.authorizer.May(api.ReadJob, allocResource(a)) {
				view.Allocations = append(view.Allocations, api.StubWithoutResourcesOf(a))
			}
		}
		return view, nil
	}}, nil
}

// volumeNamespace returns the namespace in the query, or else the one in the body.
func (r *request) volumeNamespace() string {
	var body struct{ Volume struct{ Namespace string } }
	if r.query.Get("namespace") == "" && json.Unmarshal(r.body, &body) == nil && body.Volume.Namespace != "" { // the handler reports decoding errors
		return body.Volume.Namespace
	}
	return r.namespace
}

// decodeVolume decodes and validates the volume in the request body.
func (h *storageHandler) decodeVolume(r *request) (*cluster.Volume, error) {
	var req api.VolumeRequest
	if err := r.decode("volume", &req); err != nil {
		return nil, err
	}
	if req.Volume != nil && req.Volume.Share != nil {
		if req.Volume.Class == "" {
			return nil, cluster.Errorf(cluster.CodeInvalid, "a Share is registered with %s", api.ShareRegister.Path)
		}
		req.Volume.Share = nil // the request is a volume as it was read
	}
	return h.checkVolume(r, req.Volume)
}

// checkVolume validates a requested volume, and clears the fields that only servers set.
func (h *storageHandler) checkVolume(r *request, v *cluster.Volume) (*cluster.Volume, error) {
	if v == nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "Volume must be specified")
	}
	v.Namespace = r.namespace
	r.auditObject(v.Namespace, v.Name)
	for i := range v.Constraints {
		v.Constraints[i].Operand = cmp.Or(v.Constraints[i].Operand, "=")
	}
	if err := v.Validate(); err != nil {
		return nil, err
	}
	v.State, v.CapacityBytes, v.Replication, v.ConversionFailure = cluster.VolumePending, 0, nil, ""
	v.Sharing, v.ClassMove = nil, nil
	v.BackupPolicy, v.BackupHistory = nil, nil // a history gives access to the backups of other volumes
	if v.IsRestoreTarget() {                   // a request can have either form
		v.MarkRestoreTarget()
	}
	if v.Backup != nil {
		v.Backup.Host = nil
	}
	return v, cmp.Or(h.admitRunVolume(r, v), h.authorizeVolume(r, h.Core.Snapshot(), r.route.Needs, v))
}

func (h *storageHandler) createVolume(r *request) (writeResult, error) {
	v, err := h.decodeVolume(r)
	if err != nil {
		return writeResult{}, err
	}
	if v.HostPath != "" {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "create volume %q: the node chooses the path: omit host_path, or register an existing directory", v.Name)
	}
	if v.ReplicationSpec != nil && len(v.ReplicationSpec.Devices) > 0 { // it could claim any blank disk of a node
		if err := h.requireCapability(r, api.WriteNode, acl.Resource{}); err != nil {
			return writeResult{}, err
		}
	}
	v.PluginID = cluster.VolumeFolder
	return h.provisionVolume(r, v)
}

func (h *storageHandler) registerVolume(r *request) (writeResult, error) {
	v, err := h.decodeVolume(r)
	if err != nil {
		return writeResult{}, err
	}
	if v.HostPath == "" || v.NodeID.IsZero() {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "register volume %q: node_id and host_path are required", v.Name)
	}
	if err := h.requireCapability(r, api.WriteNode, acl.Resource{Node: v.NodeID}); err != nil { // it could expose any directory of the node to the namespace
		return writeResult{}, err
	}
	return h.provisionVolume(r, v)
}

func (h *storageHandler) provisionVolume(r *request, v *cluster.Volume) (writeResult, error) {
	return volumeResult(h.volumes.Provision(r.Context(), v, func() { r.auditAction("update volume") }))
}

// volumeResult converts the outcome of a volume operation to a response.
func volumeResult(result volumes.Result, err error) (writeResult, error) {
	response := api.VolumeResponse{Volume: result.Volume, Warnings: strings.Join(result.Warnings, "\n")}
	return writeResult{value: response, index: result.Index}, err
}

// withVolume returns a handler that passes the volume in the path to write.
func (h *storageHandler) withVolume(write func(*request, *cluster.Volume) (writeResult, error)) func(*request) (writeResult, error) {
	return func(r *request) (writeResult, error) {
		v, err := h.requestedVolume(r)
		if err != nil {
			return writeResult{}, err
		}
		return write(r, v)
	}
}

// requestedVolume returns the volume that the path names.
func (h *handlerBase) requestedVolume(r *request) (*cluster.Volume, error) {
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

func (h *storageHandler) deleteVolume(r *request) (writeResult, error) {
	if result, before := h.cachedResult(r); before {
		return writeResult{value: struct{}{}, index: result.Index}, nil
	}
	force, err := r.boolParam("force")
	if err != nil {
		return writeResult{}, err
	}
	v, err := h.requestedVolume(r)
	if err != nil {
		return writeResult{}, err
	}
	r.auditObject(v.Namespace, v.Name)
	projects := volumes.ProjectsByVolume(h.Core.Snapshot(), h.variables.keys.Open, v.Namespace)[v.Name]
	index, err := h.volumes.Delete(r.Context(), v, force, r.requestID(), projects...)
	return writeResult{value: struct{}{}, index: index}, err
}

func volumeClaim(sn *state.Snapshot, id cluster.ID) *cluster.VolumeClaim {
	for c := range sn.VolumeClaims() {
		if c.ID == id {
			return c
		}
	}
	return nil
}

func listVolumeClaims(r *request, sn *state.Snapshot) (readResult, error) {
	views := lister[cluster.VolumeClaim, *cluster.VolumeClaim]{
		cursor: func(c *cluster.VolumeClaim) cursor { return cursor{namespace: c.Namespace, id: c.ID.String()} },
		view:   func(c *cluster.VolumeClaim) *cluster.VolumeClaim { return volumes.ClaimWithHolder(sn, c) },
	}
	is := func(parameter, value string) bool {
		return r.query.Get(parameter) == "" || r.query.Get(parameter) == value
	}
	requested := filterSeq(sn.VolumeClaims(), func(c *cluster.VolumeClaim) bool {
		return r.matchesPrefix(c.ID.String()) && is("job_id", c.JobID) && is("task_group", c.TaskGroupName) && is("volume_name", c.VolumeName) && r.canList(acl.Resource{Namespace: c.Namespace})
	})
	return readResult{[]state.Key{state.TableKey(state.Volumes), state.TableKey(state.Allocs)}, func(api.Meta) (any, error) { return views.list(r, requested) }}, nil
}

func (h *storageHandler) deleteVolumeClaim(r *request) (writeResult, error) {
	id, err := r.pathID("claim")
	if err != nil {
		return writeResult{}, err
	}
	result, err := h.Core.Apply(r.Context(), &state.DeleteVolumeClaim{At: time.Now().UnixNano(), RequestID: r.requestID(), ID: id})
	return writeResult{value: struct{}{}, index: result.Index}, err
}
