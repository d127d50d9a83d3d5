// This file implements the routes that create, list and delete volumes and their claims.

package web

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// volumePlacementLock serializes volume placement, so that each decision sees the previous ones.
type volumePlacementLock struct{ mu sync.Mutex }

func (h *apiHandler) volumeEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.VolumesList:       {read: listVolumes},
		api.VolumeCreate:      {write: h.createVolume},
		api.VolumePut:         {write: h.createVolume},
		api.VolumeRegister:    {write: h.registerVolume},
		api.VolumeRead:        {read: readVolume},
		api.VolumeDelete:      {write: h.deleteVolume},
		api.VolumeClaimsList:  {read: listVolumeClaims},
		api.VolumeClaimDelete: {write: h.deleteVolumeClaim},
		api.VolumeReplace:     {write: h.replaceVolume},
		api.VolumeCopiesList:  {read: listOldCopies},
		api.VolumeCopyDelete:  {write: h.deleteOldCopy},
		api.VolumeCopyAdopt:   {write: h.adoptOldCopy},
	}
}

// reportedVolume is the volume as the API reports it: unavailable while its node is lost. That state
// is never stored, so the volume is ready again as soon as the node is.
func reportedVolume(sn *state.Snapshot, v *cluster.Volume) (shown *cluster.Volume, nodeLost bool) {
	if !v.Lost(sn.Node(v.Holder())) {
		return v, false
	}
	unavailable := *v
	unavailable.State = cluster.VolumeUnavailable
	return &unavailable, true
}

// withCreatedVolumes adds the node's dynamic volumes that the caller may read to those of its
// configuration.
func withCreatedVolumes(r *request, sn *state.Snapshot, view api.NodeView) api.NodeView {
	for v := range sn.Volumes(cluster.AllNamespaces) {
		_, taken := view.Volumes[v.Name]
		if v.NodeID == view.ID && v.State == cluster.VolumeReady && !taken && r.authorizer.May(api.ReadVolume, acl.Resource{Namespace: v.Namespace}) {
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
			v, lost := reportedVolume(sn, v)
			return api.VolumeStub{Namespace: v.Namespace, ID: v.ID, Name: v.Name, PluginID: v.PluginID, NodePool: v.NodePool, NodeID: v.NodeID, CapacityBytes: v.CapacityBytes, Backup: v.Backup,
				State: v.State, CreateIndex: v.CreateIndex, CreateTime: v.CreateTime, ModifyIndex: v.ModifyIndex, ModifyTime: v.ModifyTime, NodeLost: lost}
		},
	}
	node, pool := r.query.Get("node_id"), r.query.Get("node_pool")
	requested := filterSeq(sn.Volumes(r.namespace), func(v *cluster.Volume) bool {
		return r.matchesPrefix(v.ID.String()) && (node == "" || v.NodeID.String() == node) && (pool == "" || v.NodePool == pool) && r.canList(acl.Resource{Namespace: v.Namespace})
	})
	return readResult{keys, func(api.Meta) (any, error) { return views.list(r, requested) }}, nil
}

func readVolume(r *request, sn *state.Snapshot) (readResult, error) {
	id, err := r.pathID("volume")
	if err != nil {
		return readResult{}, err
	}
	v := sn.Volume(id)
	if v == nil {
		return notFoundResult("volume", state.VolumeKey(id)), nil
	}
	return readResult{[]state.Key{state.VolumeKey(id), state.NodeKey(v.Holder())}, func(api.Meta) (any, error) {
		view := api.VolumeView{Allocations: []api.AllocListStub{}}
		view.Volume, view.NodeLost = reportedVolume(sn, v)
		view.BackupRecipients = backupHosts(sn, []*cluster.Volume{v})[v.ID].Recipients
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
func (r *request) decodeVolume() (*cluster.Volume, error) {
	var req api.VolumeRequest
	if err := r.decode("volume", &req); err != nil {
		return nil, err
	}
	v := req.Volume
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
	v.State, v.CapacityBytes = cluster.VolumePending, 0
	return v, nil
}

func (h *apiHandler) createVolume(r *request) (writeResult, error) {
	v, err := r.decodeVolume()
	if err != nil {
		return writeResult{}, err
	}
	if v.HostPath != "" {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "create volume %q: the node chooses the path: omit host_path, or register an existing directory", v.Name)
	}
	v.PluginID = cluster.VolumeFolder
	return h.provisionVolume(r, v)
}

func (h *apiHandler) registerVolume(r *request) (writeResult, error) {
	v, err := r.decodeVolume()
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

// provisionVolume stores the volume as pending, has its node create it, and marks it ready. If it
// is interrupted between steps, repeating the request continues from there.
func (h *apiHandler) provisionVolume(r *request, want *cluster.Volume) (writeResult, error) {
	v, err := h.placeVolume(r, want)
	if err != nil {
		return writeResult{}, err
	}
	if v.State == cluster.VolumeReady {
		return h.updateVolume(r, v, want)
	}
	made, nodeRequest := new(cluster.Volume), *v
	nodeRequest.RequestedCapacityMaxBytes = 0 // see boundless
	if err := h.sendVolumeRequest(r.Context(), v.NodeID, http.MethodPut, &nodeRequest, made); err != nil {
		switch cluster.CodeOf(err) {
		case cluster.CodeConflict:
			err = cmp.Or(h.oldCopyConflict(err, v.NodeID, v), cluster.Errorf(cluster.CodeRejected, "%w: specify that ID to get it back with its data", err))
			fallthrough
		case cluster.CodeInvalid, cluster.CodeRejected, cluster.CodeNotFound: // the node did not create it, and a retry would fail too
			_, deleteErr := h.Core.Apply(r.Context(), &state.DeleteVolume{At: time.Now().UnixNano(), ID: v.ID})
			return writeResult{}, cmp.Or(deleteErr, err)
		}
		return writeResult{}, cluster.Errorf(cluster.CodeOf(err), "create volume %q: waiting for its node %s: retry to continue, or delete the volume: %w", v.Name, h.nodeName(v.NodeID), err)
	}
	next := *v
	next.State, next.HostPath, next.CapacityBytes = cluster.VolumeReady, made.HostPath, made.CapacityBytes
	result, err := h.Core.Apply(r.Context(), &state.UpsertVolume{At: time.Now().UnixNano(), Volume: &next, Seen: v.ModifyIndex})
	if err != nil {
		if now := h.Core.Snapshot().Volume(v.ID); now == nil || now.State != cluster.VolumeReady { // otherwise a concurrent request has completed it
			return writeResult{}, err
		}
	}
	if now := h.Core.Snapshot().Volume(v.ID); now != nil && !sameSettings(now, updatedVolume(now, want)) { // an earlier request left it pending
		return h.updateVolume(r, now, want)
	}
	return writeResult{value: api.VolumeResponse{Volume: h.Core.Snapshot().Volume(v.ID), Warnings: strings.Join(slices.Concat(capacityWarnings(v), h.duplicateNameWarnings(v)), "\n")}, index: result.Index}, nil
}

// capacityWarnings warns of capacity_max, which volume files for Nomad often set but a directory
// cannot enforce.
func capacityWarnings(v *cluster.Volume) []string {
	if v.RequestedCapacityMaxBytes == 0 {
		return nil
	}
	return []string{fmt.Sprintf("volume %q: capacity_max is not enforced on a directory: to enforce it, mount a file system of that size on the node and register it", v.Name)}
}

// duplicateNameWarnings warns of volumes with the same name on other nodes, because a job could
// start on the one without its data.
func (h *apiHandler) duplicateNameWarnings(v *cluster.Volume) []string {
	if v.HostPath != "" { // a registered directory may be shared by all nodes
		return nil
	}
	sn, on := h.Core.Snapshot(), map[cluster.ID]bool{}
	for other := range sn.Volumes(v.Namespace) {
		on[other.NodeID] = on[other.NodeID] || other.Name == v.Name
	}
	var names []string
	for n := range sn.Nodes() {
		if _, configured := n.HostVolume(v.Name); n.ID != v.NodeID && (configured || on[n.ID]) {
			names = append(names, h.nodeName(n.ID))
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	return []string{fmt.Sprintf("volume %q: another volume with that name and different data exists on %s: a job that has not used either can start on any of them", v.Name, strings.Join(names, ", "))}
}

// placeVolume returns the requested volume if it exists, even as pending. Otherwise it stores a new
// one on the best node.
func (h *apiHandler) placeVolume(r *request, want *cluster.Volume) (*cluster.Volume, error) {
	h.volumePlacement.mu.Lock()
	defer h.volumePlacement.mu.Unlock()
	sn := h.Core.Snapshot()
	all := slices.Collect(sn.Volumes(cluster.AllNamespaces))
	if v := sn.Volume(want.ID); v != nil {
		if err := checkIdentity(v, want); err != nil {
			return nil, err
		}
	}
	if v := findExistingVolume(want, all); v != nil {
		return v, checkReusable(v, want)
	}
	if sharesBackupNames(sn, want.ID, want.Name) {
		return nil, cluster.Errorf(cluster.CodeRejected, "create volume %q: another volume has that name and an ID that starts with %s, "+
			"so their backups would replace each other: omit the ID, or change its first eight digits", want.Name, want.ID.Short())
	}
	target, err := scheduler.PlaceVolume(want, nodesWithoutCopy(sn, want), all)
	if err != nil { // the node decides whether its old copy is an obstacle
		target, err = scheduler.PlaceVolume(want, slices.Collect(sn.Nodes()), all)
	}
	if err != nil {
		return nil, err
	}
	v := *want
	v.ID, v.NodeID, v.NodePool = cmp.Or(want.ID, cluster.IDFrom(randomSeed(), 0)), target.ID, target.NodePool // a given ID can reclaim data that the state no longer lists
	if _, err := h.Core.Apply(r.Context(), &state.UpsertVolume{At: time.Now().UnixNano(), Volume: &v}); err != nil {
		return nil, err
	}
	return h.Core.Snapshot().Volume(v.ID), nil
}

// sharesBackupNames reports whether another volume, in any namespace, has the same name and short ID.
// The file name of a backup has only these two. id is zero if the server chooses it.
func sharesBackupNames(sn *state.Snapshot, id cluster.ID, name string) bool {
	for other := range sn.Volumes(cluster.AllNamespaces) {
		if other.ID != id && other.Name == name && other.ID.Short() == id.Short() {
			return true
		}
	}
	return false
}

// findExistingVolume returns the volume with the request's namespace and name, and its ID and node
// if given. It prefers a ready volume, and returns nil if there is none.
func findExistingVolume(want *cluster.Volume, all []*cluster.Volume) (same *cluster.Volume) {
	for _, v := range all {
		if !want.ID.IsZero() && v.ID != want.ID || v.Namespace != want.Namespace || v.Name != want.Name || !want.NodeID.IsZero() && v.NodeID != want.NodeID {
			continue
		}
		if same == nil || same.State != cluster.VolumeReady && v.State == cluster.VolumeReady {
			same = v
		}
	}
	return same
}

// checkReusable returns an error if the existing volume v cannot satisfy the request.
func checkReusable(v, want *cluster.Volume) error {
	switch {
	case v.State == cluster.VolumeUnavailable:
		return cluster.Errorf(cluster.CodeRejected, "create volume %q: volume %s has that name and is pending deletion: delete it again first", v.Name, v.ID.Short())
	case want.HostPath != "" && v.HostPath != want.HostPath:
		return cluster.Errorf(cluster.CodeRejected, "register volume %q: its node already has a volume with that name at %s", v.Name, cmp.Or(v.HostPath, "a path that the node manages"))
	}
	return nil
}

func (h *apiHandler) deleteVolume(r *request) (writeResult, error) {
	if result, before := h.cachedResult(r); before {
		return writeResult{value: struct{}{}, index: result.Index}, nil
	}
	force, err := r.boolParam("force")
	if err != nil {
		return writeResult{}, err
	}
	id, err := r.pathID("volume")
	if err != nil {
		return writeResult{}, err
	}
	sn := h.Core.Snapshot()
	v := sn.Volume(id)
	if v == nil {
		return writeResult{}, cluster.Errorf(cluster.CodeNotFound, "volume not found")
	}
	r.auditObject(v.Namespace, v.Name)
	if force {
		if err := h.releaseWaitingAllocs(r.Context(), sn, v); err != nil {
			return writeResult{}, err
		}
		sn = h.Core.Snapshot()
	}
	for a := range sn.VolumeUsers(v) {
		advice := "stop the job first"
		if v.Lost(sn.Node(v.Holder())) {
			advice += "; its node is down, and `cluster volume status " + v.ID.Short() + "` shows how to restore it on another"
		}
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "delete volume %q: allocation %s of job %q uses it: %s", v.Name, a.ID.Short(), a.JobID(), advice)
	}
	if v.Move != nil && !force {
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "delete volume %q: it is being moved to node %s: wait until the move is done", v.Name, h.nodeName(v.Move.To))
	}
	if !force {
		if err := h.removeVolumeData(r.Context(), v); err != nil {
			return writeResult{}, err
		}
	}
	result, err := h.Core.Apply(r.Context(), &state.DeleteVolume{At: time.Now().UnixNano(), RequestID: r.requestID(), ID: id})
	return writeResult{value: struct{}{}, index: result.Index}, err
}

// releaseWaitingAllocs marks a volume's allocations as lost if its node is down and they all wait
// only for the volume. They can then start on other data.
func (h *apiHandler) releaseWaitingAllocs(ctx context.Context, sn *state.Snapshot, v *cluster.Volume) error {
	if n := sn.Node(v.NodeID); n != nil && n.Alive() {
		return nil
	}
	for a := range sn.VolumeUsers(v) {
		if !a.WaitsForVolume() { // this allocation keeps the volume in use
			return nil
		}
	}
	return h.markUsersLost(ctx, sn, v)
}

// markUsersLost marks the volume's allocations as lost. Their node stops them when it learns of
// that.
func (h *apiHandler) markUsersLost(ctx context.Context, sn *state.Snapshot, v *cluster.Volume) error {
	now := time.Now()
	command := &state.StopAllocs{At: now.UnixNano()}
	for a := range sn.VolumeUsers(v) {
		command.Stops = append(command.Stops, cluster.Stop{ID: a.ID, Description: "its volume " + v.Name + " was abandoned", Lost: true})
		command.Evals = append(command.Evals, a.Job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerAllocStop, now))
	}
	if len(command.Stops) == 0 {
		return nil
	}
	_, err := h.Core.Apply(ctx, command)
	return err
}

// removeVolumeData marks the volume unavailable, so that nothing new starts on it, and has the node
// delete its data.
func (h *apiHandler) removeVolumeData(ctx context.Context, v *cluster.Volume) error {
	before := v.State
	if before != cluster.VolumeUnavailable {
		var err error
		if v, err = h.setVolumeState(ctx, v, cluster.VolumeUnavailable); err != nil {
			return err
		}
	}
	err := h.sendVolumeRequest(ctx, v.NodeID, http.MethodDelete, v, nil)
	if err == nil {
		h.awaitRemoval(ctx, v)
		return nil
	}
	if code := cluster.CodeOf(err); code != cluster.CodeUnavailable && before == cluster.VolumeReady { // the data is intact
		if _, revertErr := h.setVolumeState(ctx, v, before); revertErr != nil {
			h.Logger.Warn("volume "+v.Name+" is marked for deletion but was not deleted; delete it again", "err", revertErr)
		}
		return err
	}
	return cluster.Errorf(cluster.CodeOf(err), "delete volume %q: its node %s must remove the data: retry when the node is reachable, or force the deletion, which leaves the data in place: %w", v.Name, h.nodeName(v.NodeID), err)
}

func (h *apiHandler) setVolumeState(ctx context.Context, v *cluster.Volume, as cluster.VolumeState) (*cluster.Volume, error) {
	next := *v
	next.State = as
	_, err := h.Core.Apply(ctx, &state.UpsertVolume{At: time.Now().UnixNano(), Volume: &next, Seen: v.ModifyIndex})
	if err != nil {
		return nil, err
	}
	if now := h.Core.Snapshot().Volume(v.ID); now != nil {
		return now, nil
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "volume not found")
}

// nodeName returns the node's name, or else its short ID.
func (h *apiHandler) nodeName(id cluster.ID) string {
	if n := h.Core.Snapshot().Node(id); n != nil && n.Name != "" {
		return n.Name
	}
	return id.Short()
}

// volumeRequestTimeout is how long a node may take to create or delete a volume.
const volumeRequestTimeout = 2 * time.Minute

// sendVolumeRequest has a node create or delete a volume. It decodes the response into out, unless
// out is nil.
func (h *apiHandler) sendVolumeRequest(ctx context.Context, node cluster.ID, method string, v *cluster.Volume, out any) error {
	ctx, cancel := context.WithTimeout(ctx, volumeRequestTimeout)
	defer cancel()
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return CallNode(ctx, h.ID, node, h.Reach, method, api.NodeVolumeMake.URL(v.ID.String())+"?node_id="+node.String(), text, out)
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
		view:   func(c *cluster.VolumeClaim) *cluster.VolumeClaim { return withHolder(sn, c) },
	}
	is := func(parameter, value string) bool {
		return r.query.Get(parameter) == "" || r.query.Get(parameter) == value
	}
	requested := filterSeq(sn.VolumeClaims(), func(c *cluster.VolumeClaim) bool {
		return r.matchesPrefix(c.ID.String()) && is("job_id", c.JobID) && is("task_group", c.TaskGroupName) && is("volume_name", c.VolumeName) && r.canList(acl.Resource{Namespace: c.Namespace})
	})
	return readResult{[]state.Key{state.TableKey(state.Volumes), state.TableKey(state.Allocs)}, func(api.Meta) (any, error) { return views.list(r, requested) }}, nil
}

// withHolder returns a copy of the claim with the ID of the newest allocation that holds it.
func withHolder(sn *state.Snapshot, c *cluster.VolumeClaim) *cluster.VolumeClaim {
	next, newest := *c, uint64(0)
	for a := range sn.AllocsByJob(c.Namespace, c.JobID) {
		if a.TaskGroup == c.TaskGroupName && a.Index == c.Index && a.CreateIndex > newest {
			next.AllocID, newest = a.ID, a.CreateIndex
		}
	}
	return &next
}

func (h *apiHandler) deleteVolumeClaim(r *request) (writeResult, error) {
	id, err := r.pathID("claim")
	if err != nil {
		return writeResult{}, err
	}
	result, err := h.Core.Apply(r.Context(), &state.DeleteVolumeClaim{At: time.Now().UnixNano(), RequestID: r.requestID(), ID: id})
	return writeResult{value: struct{}{}, index: result.Index}, err
}
