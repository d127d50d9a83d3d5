// This file implements the node routes, including those that a node calls for itself.

package web

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/ingresssettings"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) nodeEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.NodesList:          {read: listNodes, run: aboutCluster},
		api.NodesLoads:         {read: listLoads},
		api.NodeRead:           {read: withPathID("node", readNode), run: aboutCluster},
		api.NodeAllocsList:     {read: listNodeAllocs},
		api.NodeEligibility:    {write: h.setEligibility, audit: "set eligibility of node"},
		api.NodeStats:          {node: h.nodeOfQuery},
		api.NodeHistory:        {node: h.nodeOfQuery},
		api.NodeAllow:          {node: h.nodeOfAllowance, audit: "allow on node"},
		api.NodeDisallow:       {node: h.nodeOfAllowance, audit: "disallow on node"},
		api.NodeMetaRead:       {node: h.nodeOfQuery},
		api.NodeMetaApply:      {node: h.nodeOfQuery, audit: "write meta of node"},
		api.NodeGC:             {node: h.nodeOfQuery, audit: "forget allocations of node"},
		api.ProgramRead:        {node: memberOfQuery},
		api.ProgramWrite:       {node: memberOfQuery, audit: "send program to node"},
		api.ProgramInstall:     {node: memberOfQuery, audit: "install program on node"},
		api.NodeVolumeMake:     {node: h.nodeOfQuery},
		api.NodeVolumeRemove:   {node: h.nodeOfQuery},
		api.VolumeDataRead:     {node: h.nodeOfVolume},
		api.VolumeDataWrite:    {node: h.nodeOfVolume, audit: "restore volume", run: aboutVolume},
		api.VolumeFilesWrite:   {node: h.nodeOfVolume, audit: "copy files to volume", run: aboutVolume},
		api.VolumeFilesList:    {node: h.nodeOfVolume, unaudited: true, run: aboutVolume},
		api.VolumeFilesPatch:   {node: h.nodeOfVolume, audit: "change files in volume", run: aboutVolume},
		api.VolumeFileRead:     {node: h.nodeOfVolume},
		api.VolumeDirRead:      {node: h.nodeOfVolume},
		api.SelfRegister:       {write: h.registerSelf},
		api.SelfAllocs:         {read: h.readOwnAllocs},
		api.SelfPreviousAllocs: {read: readPreviousAllocs},
		api.SelfReport:         {write: h.reportAllocs},
	}
}

func listNodes(r *request, sn *state.Snapshot) (readResult, error) {
	return listNodesMatching(r, sn, func(*cluster.Node) bool { return true })
}

func listNodesMatching(r *request, sn *state.Snapshot, want func(*cluster.Node) bool) (readResult, error) {
	resources, err := r.boolParam("resources")
	if err != nil {
		return readResult{}, err
	}
	os, err := r.boolParam("os")
	if err != nil {
		return readResult{}, err
	}
	nodes := sn.Nodes()
	if r.list.prefix != "" {
		nodes = slices.Values(sn.NodesByPrefix(r.list.prefix))
	}
	stubs := lister[cluster.Node, api.NodeListStub]{
		cursor: func(n *cluster.Node) cursor { return cursor{id: n.ID.String()} },
		view:   func(n *cluster.Node) api.NodeListStub { return nodeStub(n, resources, os) },
		sorted: true,
	}
	return readResult{[]state.Key{state.TableKey(state.Nodes)}, func(api.Meta) (any, error) { return stubs.list(r, filterSeq(nodes, want)) }}, nil
}

func nodeStub(n *cluster.Node, resources, os bool) api.NodeListStub {
	stub := api.NodeListStub{
		Address: n.Address(), ID: n.ID, Datacenter: n.Datacenter, Name: n.Name, NodePool: n.NodePool, NodeClass: n.NodeClass,
		Version:               cmp.Or(n.Version(), n.Attributes["nomad.version"]),
		NomadVersion:          n.Attributes["nomad.version"],
		SchedulingEligibility: n.SchedulingEligibility, Status: n.Status, StatusDescription: n.StatusDescription, Impediment: n.Impediment,
		Drain: n.DrainStrategy != nil, LastDrain: n.LastDrain, Drivers: n.Drivers, Volumes: n.HostVolumes(), CreateIndex: n.CreateIndex, ModifyIndex: n.ModifyIndex,
		MissingCgroups: n.MissingCgroups(), FirewallWarning: n.Attributes[cluster.AttributeFirewallWarning],
		RebootRequired: n.Attributes[cluster.AttributeRebootRequired] != "",
	}
	if resources {
		stub.NodeResources, stub.ReservedResources = &api.ViewOf(n).NodeResources, &n.ReservedResources
	}
	if name, ok := n.Attributes["os.name"]; ok && os {
		stub.Attributes = map[string]string{"os.name": name}
	}
	return stub
}

func readNode(r *request, sn *state.Snapshot, id cluster.ID) (readResult, error) {
	if n := sn.Node(id); n != nil {
		return staticResult(withCreatedVolumes(r, sn, api.ViewOf(n)), state.NodeKey(id), state.TableKey(state.Volumes)), nil
	}
	return notFoundResult("node", state.NodeKey(id)), nil
}

// listNodeAllocs returns an empty list for an unknown node, because clients query nodes that may be
// gone.
func listNodeAllocs(r *request, sn *state.Snapshot) (readResult, error) {
	id, _ := r.pathID("node")
	maxStopped := math.MaxInt
	if text := r.query.Get("max_stopped"); text != "" {
		var err error
		if maxStopped, err = strconv.Atoi(text); err != nil || maxStopped < 0 {
			return readResult{}, cluster.Errorf(cluster.CodeInvalid, "Invalid max_stopped %.100q: expected a number", text)
		}
	}
	// The per-node key ignores the node's own status updates, which users want to see.
	return readResult{[]state.Key{state.TableKey(state.Allocs)}, func(api.Meta) (any, error) {
		views := []api.AllocView{}
		readable := filterSeq(sn.AllocsByNode(id), func(a *cluster.Allocation) bool { return r.authorizer.May(api.ReadJob, allocResource(a)) })
		for _, alloc := range withoutOldStopped(slices.Collect(readable), maxStopped) {
			views = append(views, api.AllocViewOf(alloc, sn.Node(id)))
		}
		return views, nil
	}}, nil
}

// withoutOldStopped removes all stopped allocations but the newest keep, and keeps the order.
func withoutOldStopped(allocs []*cluster.Allocation, keep int) []*cluster.Allocation {
	stopped := slices.DeleteFunc(slices.Clone(allocs), (*cluster.Allocation).Occupies)
	if len(stopped) <= keep {
		return allocs
	}
	slices.SortStableFunc(stopped, func(a, b *cluster.Allocation) int { return cmp.Compare(b.CreateIndex, a.CreateIndex) })
	old := map[cluster.ID]bool{}
	for _, a := range stopped[keep:] {
		old[a.ID] = true
	}
	return slices.DeleteFunc(allocs, func(a *cluster.Allocation) bool { return old[a.ID] })
}

func (h *apiHandler) setEligibility(r *request) (writeResult, error) {
	var req api.NodeEligibilityRequest
	if err := r.decode("eligibility", &req); err != nil {
		return writeResult{}, err
	}
	id, err := r.pathID("node")
	if err != nil {
		return writeResult{}, err
	}
	if req.Eligibility != cluster.NodeEligible && req.Eligibility != cluster.NodeIneligible {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "read eligibility %.100q: expected %q or %q", req.Eligibility, cluster.NodeEligible, cluster.NodeIneligible)
	}
	snapshot := h.Core.Snapshot()
	node := snapshot.Node(id)
	if node == nil {
		return writeResult{}, cluster.Errorf(cluster.CodeNotFound, "node not found")
	}
	if err := maintenance.CheckSchedulingChange(snapshot, id); err != nil {
		return writeResult{}, err
	}
	now := time.Now()
	command := &state.NodeEligibility{At: now.UnixNano(), RequestID: r.requestID(), ID: id, Eligibility: req.Eligibility,
		Event: &cluster.NodeEvent{Message: "Node marked as " + req.Eligibility + " for scheduling", Subsystem: "Cluster", Timestamp: now.UTC().Format(time.RFC3339)}}
	if req.Eligibility == cluster.NodeEligible {
		command.Evals = server.EvalsForNode(snapshot, node, now)
	}
	return h.applyNodeCommand(r, command, command.Evals)
}

// nodeOfQuery returns the node that ?node_id names. A cluster with one node needs no parameter.
func (h *handlerBase) nodeOfQuery(r *request) (cluster.ID, error) {
	sn := h.Core.Snapshot()
	text := r.query.Get("node_id")
	if text == "" {
		nodes := slices.Collect(sn.Nodes())
		if len(nodes) != 1 {
			return cluster.ID{}, cluster.Errorf(cluster.CodeInvalid, "find node: specify one with ?node_id=; the cluster has %d", len(nodes))
		}
		return nodes[0].ID, nil
	}
	id, err := cluster.ParseID(text)
	if err != nil || sn.Node(id) == nil {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "Unknown node %.100q", text)
	}
	return id, nil
}

// nodeOfVolume returns the node that holds the data of the requested volume.
func (h *handlerBase) nodeOfVolume(r *request) (cluster.ID, error) {
	v, err := h.requestedVolume(r)
	if err != nil {
		return cluster.ID{}, err
	}
	if v.State != cluster.VolumeReady {
		return cluster.ID{}, cluster.Errorf(cluster.CodeRejected, "volume %q is %s: `cluster volume status %s` shows details", v.Name, v.State, v.Name)
	}
	if r.query.Has("max_pause") && !r.authorizer.May(api.WriteVolume, acl.Resource{Namespace: v.Namespace}) {
		return cluster.ID{}, cluster.Errorf(cluster.CodeForbidden, "back up volume %q: "+
			"changing how long its tasks are paused needs the permission to write the volume", v.Name)
	}
	if r.route.Streams() && v.ClassMove.Active() {
		return cluster.ID{}, cluster.Errorf(cluster.CodeRejected, "write to volume %q: it is moving to class %s: wait until the move is done", v.Name, v.ClassMove.Class)
	}
	if r.route == api.VolumeDataWrite && v.Move != nil {
		return cluster.ID{}, cluster.Errorf(cluster.CodeRejected, "restore volume %q: it is being moved to another node: wait until the move is done", v.Name)
	}
	if r.route.Streams() && v.Move != nil {
		return cluster.ID{}, cluster.Errorf(cluster.CodeRejected, "copy files to volume %q: it is being moved to another node: wait until the move is done", v.Name)
	}
	return v.Holder(), nil
}

// nodeIDFromBody copies the body's NodeID to the query, because Nomad clients send it there on some
// routes.
func (r *request) nodeIDFromBody() error {
	if r.route != api.NodeMetaApply || r.query.Get("node_id") != "" {
		return nil
	}
	rewind, err := r.bufferBody()
	if err != nil {
		return err
	}
	defer rewind()
	var named struct{ NodeID string }
	if decodeJSON("node metadata", r.body, &named) == nil && named.NodeID != "" { // otherwise the node rejects the body
		r.query.Set("node_id", named.NodeID)
	}
	return nil
}

// memberOfQuery returns the member that ?node_id names. It may be a server-only node, which the
// state does not list.
func memberOfQuery(r *request) (cluster.ID, error) {
	id, err := cluster.ParseID(r.query.Get("node_id"))
	if err != nil || id.IsZero() {
		return cluster.ID{}, cluster.Errorf(cluster.CodeInvalid, "find node: specify one with ?node_id=ID")
	}
	return id, nil
}

// The following routes are called by a node for itself. authorizeCallerKind has checked that the
// caller is the node in the path.

func (h *apiHandler) registerSelf(r *request) (writeResult, error) {
	var req api.SelfRegisterRequest
	if err := r.decode("node", &req); err != nil {
		return writeResult{}, err
	}
	if req.Node == nil || req.Node.ID != r.caller.Node {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "register node %s: the body describes a different node", r.caller.Node)
	}
	register := func() error { return h.Keeper.Register(r.Context(), req.Node) }
	if err := h.nodeOrders.write(orderKey{r.caller.Node, r.route.Path}, req.Order, register); err != nil {
		return writeResult{}, err
	}
	return h.nodeStatusResult(r), nil
}

// nodeStatusResult responds with the calling node's status in the state.
func (h *apiHandler) nodeStatusResult(r *request) writeResult {
	node := h.Core.Snapshot().Node(r.caller.Node)
	if node == nil {
		return writeResult{value: api.SelfRegisterResponse{}}
	}
	return writeResult{api.SelfRegisterResponse{Status: node.Status}, node.ModifyIndex}
}

// resumesAssignments reports whether a node queries its allocations from a state that it has seen.
// The leader need not confirm its leadership for that. If it was deposed, it has nothing newer to
// send, or only what is committed, and the query fails as soon as it notices.
func (h *apiHandler) resumesAssignments(r *request) bool {
	return r.route == api.SelfAllocs && r.index > 0 && r.query.Get("epoch") == strconv.FormatUint(h.Core.Leadership().Epoch, 10)
}

// readOwnAllocs returns the calling node's allocations, and wakes only for changes made by servers.
// The node is up to date as of the request's index, so only later changes are sent in full. An
// index from another epoch is ignored: a newer stop may have a lower index and would never be sent.
func (h *apiHandler) readOwnAllocs(r *request, sn *state.Snapshot) (readResult, error) {
	epoch := h.reconcileEpoch(r)
	keys := []state.Key{state.NodeAllocsKey(r.caller.Node), state.NodeKey(r.caller.Node), ingresssettings.Key()}
	for alloc := range sn.AllocsByNode(r.caller.Node) {
		if followsCurrentJob(alloc) {
			keys = append(keys, state.JobKey(alloc.Namespace(), alloc.JobID()))
		}
	}
	return readResult{keys, func(meta api.Meta) (any, error) {
		response := api.SelfAllocsResponse{Epoch: epoch, Index: meta.Index, IDs: []cluster.ID{}}
		if node := sn.Node(r.caller.Node); node != nil {
			response.Ineligible = node.SchedulingEligibility == cluster.NodeIneligible
		}
		if settings, err := ingresssettings.Read(sn); err == nil { // unreadable settings must not hold up allocations
			response.Ingress = &settings
		}
		for alloc := range sn.AllocsByNode(r.caller.Node) {
			response.IDs = append(response.IDs, alloc.ID)
			changed := alloc.AllocModifyIndex
			if followsCurrentJob(alloc) {
				job := sn.Job(alloc.Namespace(), alloc.JobID())
				if next := withCurrentTraffic(alloc, job); next != alloc {
					alloc, changed = next, max(changed, job.JobModifyIndex)
				}
			}
			if changed > r.index {
				response.Changed = append(response.Changed, alloc)
				if before := alloc.Details().PreviousAllocation; !before.IsZero() && alloc.IsPrestaged(sn.Alloc(before)) {
					response.Standby = append(response.Standby, alloc.ID)
				}
			}
		}
		if r.query.Get("packed") != "1" {
			return response, nil
		}
		var pieces packedBody
		var err error
		h.nodeWork.do(func() { pieces, err = response.Pack(h.encodedJobs.encode) })
		return pieces, err
	}}, nil
}

func (h *apiHandler) reportAllocs(r *request) (writeResult, error) {
	var req api.SelfReportRequest
	var err error
	text := r.body // thousands of reports may wait for a slot, so it is not copied
	if text == nil {
		text, err = r.readBody("report", maxReport)
	}
	if err == nil {
		h.nodeWork.do(func() { err = decodeJSON("report", text, &req) })
	}
	if err != nil {
		return writeResult{}, err
	}
	report := func() error { return h.Keeper.Report(r.Context(), r.caller.Node, req.Allocs) }
	err = h.nodeOrders.write(orderKey{r.caller.Node, r.route.Path}, req.Order, report)
	if err == nil {
		h.reportPacer.Wait(r.Context())
	}
	return writeResult{index: h.Core.Snapshot().Index()}, err
}

// maxReport limits an allocation report, in bytes. It fits a thousand allocations with full event
// histories.
const maxReport = 16 * api.MaxBody

// reconcileEpoch returns the current epoch. If the node specifies another, its index belongs to a
// different history, so the request's index is reset and the read does not block.
func (h *apiHandler) reconcileEpoch(r *request) uint64 {
	epoch := h.Core.Leadership().Epoch
	if nodeEpoch := r.query.Get("epoch"); nodeEpoch != "" && nodeEpoch != strconv.FormatUint(epoch, 10) {
		r.index = 0
	}
	return epoch
}
