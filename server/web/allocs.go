// This file implements the allocation routes.

package web

import (
	"iter"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) allocEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.AllocsList:        {read: listAllocs},
		api.AllocRead:         {read: withPathID("alloc", readAlloc), run: aboutNamespace},
		api.AllocServicesList: {read: withPathID("alloc", listAllocServices)},
		api.AllocStop:         {write: h.stopAlloc, audit: "stop allocation", run: aboutJob},

		api.AllocChecks:        {node: h.nodeOfAlloc, run: aboutJob},
		api.AllocNodeChecks:    {node: h.nodeOfAlloc, run: aboutJob},
		api.AllocStats:         {node: h.nodeOfAlloc},
		api.AllocHistory:       {node: h.nodeOfAlloc},
		api.AllocRestart:       {node: h.nodeOfAlloc, audit: "restart allocation", run: aboutJob},
		api.AllocSignal:        {node: h.nodeOfAlloc, audit: "signal allocation"},
		api.AllocGC:            {node: h.nodeOfAlloc, audit: "forget allocation"},
		api.AllocCommand:       {node: h.nodeOfAlloc, audit: "run command in allocation"},
		api.AllocAttach:        {node: h.nodeOfAlloc, audit: "attach to allocation"},
		api.AllocSnapshot:      {node: h.nodeOfAlloc},
		api.FSList:             {node: h.nodeOfAlloc},
		api.FSStat:             {node: h.nodeOfAlloc},
		api.FSCat:              {node: h.nodeOfAlloc},
		api.FSReadAt:           {node: h.nodeOfAlloc},
		api.FSStream:           {node: h.nodeOfAlloc},
		api.FSLogs:             {node: h.nodeOfAlloc, run: aboutJob},
		api.AllocCommandAs:     {node: h.nodeOfAlloc, audit: "run command as another user in allocation"},
		api.AllocCopyFrom:      {node: h.nodeOfAlloc, audit: "copy files from allocation"},
		api.AllocCopyTo:        {node: h.nodeOfAlloc, audit: "copy files to allocation"},
		api.AllocContainerPath: {node: h.nodeOfAlloc},
		api.AllocProcesses:     {node: h.nodeOfAlloc},
		api.AllocFreeze:        {node: h.nodeOfAlloc, audit: "pause or resume task of allocation"},
		api.AllocFrozen:        {node: h.nodeOfAlloc, run: aboutJob},
	}
}

func listAllocs(r *request, sn *state.Snapshot) (readResult, error) {
	allocs := sn.Allocs()
	if r.list.prefix != "" {
		allocs = slices.Values(sn.AllocsByPrefix(r.list.prefix))
	}
	if node := r.query.Get("node_id"); node != "" {
		id, err := cluster.ParseID(node)
		if err != nil {
			return readResult{}, err
		}
		allocs = filterSeq(sn.AllocsByNode(id), func(a *cluster.Allocation) bool { return strings.HasPrefix(a.ID.String(), r.list.prefix) })
	}
	inNamespace := filterSeq(allocs, func(a *cluster.Allocation) bool { return r.canList(allocResource(a)) })
	return allocListResult(r, inNamespace, state.TableKey(state.Allocs))
}

// allocListResult lists allocations as stubs.
func allocListResult(r *request, allocs iter.Seq[*cluster.Allocation], keys ...state.Key) (readResult, error) {
	resources, err := r.boolParam("resources")
	if err != nil {
		return readResult{}, err
	}
	tasks := true
	if r.query.Get("task_states") != "" {
		if tasks, err = r.boolParam("task_states"); err != nil {
			return readResult{}, err
		}
	}
	stubs := lister[cluster.Allocation, api.AllocListStub]{
		cursor: func(a *cluster.Allocation) cursor { return r.ageCursor(a.CreateIndex, a.ID) },
		filterInput: func(a *cluster.Allocation) any {
			fields := structFields(a.Stub())
			fields["Job"] = a.Job
			return fields
		},
		view: func(a *cluster.Allocation) api.AllocListStub {
			stub := api.StubWithoutResourcesOf(a)
			if resources {
				stub = api.StubOf(a)
			}
			if !tasks {
				stub.TaskStates = nil
			}
			return stub
		},
	}
	return readResult{keys, func(api.Meta) (any, error) { return stubs.list(r, allocs) }}, nil
}

// ageCursor returns the cursor for lists that are ordered by age, or by ID if the request has a
// prefix.
func (r *request) ageCursor(createIndex uint64, id cluster.ID) cursor {
	if r.list.prefix != "" {
		return cursor{id: id.String()}
	}
	return cursor{index: createIndex, id: id.String()}
}

func readAlloc(r *request, sn *state.Snapshot, id cluster.ID) (readResult, error) {
	if alloc := sn.Alloc(id); alloc != nil {
		return staticResult(api.AllocViewOf(alloc, sn.Node(alloc.NodeID)), state.AllocKey(id)), nil
	}
	return notFoundResult("alloc", state.AllocKey(id)), nil
}

func listAllocServices(r *request, sn *state.Snapshot, id cluster.ID) (readResult, error) {
	alloc := sn.Alloc(id)
	if alloc == nil {
		return notFoundResult("alloc", state.AllocKey(id)), nil
	}
	return staticResult(orEmpty(cluster.Registrations(alloc, sn.Node(alloc.NodeID))), state.AllocKey(id)), nil
}

// stopAlloc stops an allocation and creates an evaluation that replaces it.
func (h *apiHandler) stopAlloc(r *request) (writeResult, error) {
	id, err := r.pathID("alloc")
	if err != nil {
		return writeResult{}, err
	}
	reschedule, err := r.boolParam("reschedule")
	if err != nil {
		return writeResult{}, err
	}
	sn := h.Core.Snapshot()
	alloc := sn.Alloc(id)
	if alloc == nil {
		return writeResult{}, cluster.Errorf(cluster.CodeNotFound, "alloc not found")
	}
	skipDelay, err := r.skipsShutdownDelay(sn, slices.Values([]*cluster.Allocation{alloc}))
	if err != nil {
		return writeResult{}, err
	}
	stop := cluster.Stop{ID: id, Description: "stopped by a user"}
	if reschedule { // it is replaced either way, also in a batch job
		stop.Description, stop.Transition.Reschedule = cluster.RescheduledByUser, true
	}
	now := time.Now()
	eval := alloc.Job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerAllocStop, now)
	result, err := h.applyStop(r, &state.StopAllocs{
		At: now.UnixNano(), RequestID: r.requestID(), Stops: []cluster.Stop{stop}, Evals: []cluster.Evaluation{eval},
	}, skipDelay)
	if err != nil {
		return writeResult{}, err
	}
	return writeResult{api.AllocStopResponse{EvalID: result.EvalID, Meta: api.Meta{Index: result.Index, KnownLeader: true}}, result.Index}, nil
}

// skipsShutdownDelay returns the no_shutdown_delay parameter. It fails if one of the allocations
// runs on a node that would ignore it.
func (r *request) skipsShutdownDelay(sn *state.Snapshot, allocs iter.Seq[*cluster.Allocation]) (bool, error) {
	skip, err := r.boolParam("no_shutdown_delay")
	if err != nil || !skip {
		return false, err
	}
	for a := range allocs {
		if n := sn.Node(a.NodeID); a.Occupies() && n != nil && n.Alive() && n.Attributes[cluster.AttributeSkipShutdownDelay] == "" {
			return false, &statusError{http.StatusNotImplemented, cluster.Errorf(cluster.CodeRejected,
				"skip the shutdown delay of allocation %s: node %s runs an older version, so nothing was changed: upgrade it, or omit -no-shutdown-delay", a.ID.Short(), n.Name)}
		}
	}
	return true, nil
}

// applyStop commits a command that stops allocations or a job.
func (h *apiHandler) applyStop(r *request, stop state.Command, skipDelay bool) (state.Result, error) {
	if skipDelay {
		stop = &state.SkipShutdownDelay{Stop: stop}
	}
	return h.Core.Apply(r.Context(), stop)
}

// nodeOfAlloc returns the node of the allocation that the path names.
func (h *apiHandler) nodeOfAlloc(r *request) (cluster.ID, error) {
	unknown := cluster.Errorf(cluster.CodeNotFound, "Unknown allocation %.100q", r.arg)
	id, err := r.pathID("alloc")
	if err != nil {
		return cluster.ID{}, unknown
	}
	sn := h.Core.Snapshot()
	alloc := sn.Alloc(id)
	if alloc == nil {
		return cluster.ID{}, unknown
	}
	if r.route == api.AllocRestart {
		if _, err := r.skipsShutdownDelay(sn, slices.Values([]*cluster.Allocation{alloc})); err != nil {
			return cluster.ID{}, err
		}
	}
	if r.route == api.AllocAttach {
		return alloc.NodeID, h.authorizeAttach(r, sn, alloc.Job)
	}
	if slices.Contains(anyUserRoutes, r.route) {
		return alloc.NodeID, h.authorizeAnyUser(r, sn, alloc.Job)
	}
	if r.route == api.AllocChecks {
		r.nodePath = api.AllocNodeChecks.URL(r.arg)
	}
	return alloc.NodeID, nil
}
