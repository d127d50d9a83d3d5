// This file implements deleting evaluations, by ID or by filter.

package web

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// maxEvalsPerDelete limits the evaluations in one Raft entry, and so the IDs in a request.
const maxEvalsPerDelete = 8192

func (h *apiHandler) deleteEvals(r *request) (writeResult, error) {
	var req api.EvalDeleteRequest
	if err := r.decode("evaluations", &req); err != nil {
		return writeResult{}, err
	}
	sn := h.Core.Snapshot()
	switch {
	case (req.Filter == "") == (len(req.EvalIDs) == 0):
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "delete evaluations: set either EvalIDs or Filter")
	case len(req.EvalIDs) > maxEvalsPerDelete:
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "delete evaluations: %d IDs exceed the limit of %d: use several requests, or a filter", len(req.EvalIDs), maxEvalsPerDelete)
	case !sn.IsEvalBrokerPaused():
		return writeResult{}, state.ErrBrokerEnabled
	case req.Filter != "":
		return h.deleteMatchingEvals(r, sn, req.Filter)
	}
	return h.deleteNamedEvals(r, sn, req.EvalIDs)
}

// deleteNamedEvals deletes all the evaluations, or none.
func (h *apiHandler) deleteNamedEvals(r *request, sn *state.Snapshot, named []string) (writeResult, error) {
	for i := range named {
		named[i] = strings.ToLower(named[i])
	}
	named = slices.Compact(slices.Sorted(slices.Values(named)))
	if result, done := h.cachedResult(r); done {
		return writeResult{api.EvalDeleteResponse{Count: len(named), Index: result.Index}, result.Index}, nil
	}
	command, needs := &state.DeleteEvals{At: time.Now().UnixNano(), RequestID: r.requestID()}, evalNeedsCache{}
	for _, text := range named {
		id, err := cluster.ParseID(text)
		eval := sn.Eval(id)
		if err != nil || eval == nil {
			return writeResult{}, cluster.Errorf(cluster.CodeNotFound, "delete evaluation %.100q: eval not found: use its full ID", text)
		}
		if why := needs.reason(sn, eval); why != "" {
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "eval %s is not safe to delete, so nothing was deleted: %s", id, why)
		}
		command.IDs = append(command.IDs, id)
	}
	object := named[0]
	if len(named) > 1 {
		object += fmt.Sprintf(" and %d more", len(named)-1)
	}
	r.auditObject("", object)
	result, err := h.Core.Apply(r.Context(), command)
	return writeResult{api.EvalDeleteResponse{Count: len(named), Index: result.Index}, result.Index}, err
}

// deleteMatchingEvals deletes the evaluations that match the filter and are not needed. A retry
// deletes and counts the rest.
func (h *apiHandler) deleteMatchingEvals(r *request, sn *state.Snapshot, filter string) (writeResult, error) {
	matches, err := newFilter(filter)
	if err != nil {
		return writeResult{}, err
	}
	var ids []cluster.ID
	needs := evalNeedsCache{}
	for eval := range sn.Evals() {
		ok, err := matches(eval)
		if err != nil {
			return writeResult{}, err
		}
		if ok && needs.reason(sn, eval) == "" {
			ids = append(ids, eval.ID)
		}
	}
	r.auditObject("", firstLine(filter))
	response := api.EvalDeleteResponse{Index: sn.Index()}
	for batch := range slices.Chunk(ids, maxEvalsPerDelete) {
		result, err := h.Core.Apply(r.Context(), &state.DeleteEvals{At: time.Now().UnixNano(), IDs: batch})
		if err != nil {
			return writeResult{}, err
		}
		response.Count, response.Index = response.Count+result.Reaped, result.Index
	}
	return writeResult{response, response.Index}, nil
}

// evalNeeds says why a job still needs some of its evaluations.
type evalNeeds struct {
	byID       map[cluster.ID]string
	unfinished string // applies to all that are pending or blocked
}

// findEvalNeeds returns what a job needs for its allocations. job is nil if it was purged.
func findEvalNeeds(job *cluster.Job, allocs iter.Seq[*cluster.Allocation]) evalNeeds {
	needs := evalNeeds{byID: map[cluster.ID]string{}}
	for a := range allocs {
		switch {
		case job == nil || job.Stop:
			if !a.Terminal() {
				needs.unfinished = fmt.Sprintf("it has yet to stop allocation %s", a.ID.Short())
			}
		case a.Occupies():
			needs.byID[a.EvalID] = fmt.Sprintf("its allocation %s is %s: stop the job first", a.ID.Short(), a.ClientStatus)
			if followup := a.Details().FollowupEvalID; !followup.IsZero() {
				needs.byID[followup] = fmt.Sprintf("it decides when allocation %s counts as lost: stop the job first", a.ID.Short())
			}
		}
	}
	return needs
}

// evalNeedsCache holds the evalNeeds of the jobs in one snapshot.
type evalNeedsCache map[cluster.JobKey]evalNeeds

// reason returns why the evaluation must not be deleted, or "".
func (c evalNeedsCache) reason(sn *state.Snapshot, eval *cluster.Evaluation) string {
	key := cluster.JobKey{Namespace: eval.Namespace, ID: eval.JobID}
	needs, known := c[key]
	if !known {
		needs = findEvalNeeds(sn.Job(key.Namespace, key.ID), sn.AllocsByJob(key.Namespace, key.ID))
		c[key] = needs
	}
	if needs.unfinished != "" && !eval.Done() {
		return needs.unfinished
	}
	return needs.byID[eval.ID]
}
