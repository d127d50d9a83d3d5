// This file implements the routes that rebalance jobs.

package web

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// listMoves returns the moves that a rebalance would make.
func (h *apiHandler) listMoves(r *request, sn *state.Snapshot) (readResult, error) {
	keys := []state.Key{state.TableKey(state.Jobs), state.TableKey(state.Allocs), state.TableKey(state.Nodes)}
	named := r.query["job"]
	return readResult{keys, func(api.Meta) (any, error) {
		var jobs []*cluster.Job
		for job := range sn.Jobs(r.namespace, "") {
			if job.Type == cluster.JobTypeService && !job.Stop && !job.IsTemplate() && (len(named) == 0 || slices.Contains(named, job.ID)) &&
				r.authorizer.May(api.ReadJob, acl.Resource{Namespace: job.Namespace, Job: job.ID}) {
				jobs = append(jobs, job)
			}
		}
		moves, stays := h.Keeper.Moves(sn, jobs)
		return api.Rebalancing{Moves: orEmpty(moves), Stays: orEmpty(stays)}, nil
	}}, nil
}

// rebalanceJob creates an evaluation that rebalances a job.
func (h *apiHandler) rebalanceJob(r *request) (writeResult, error) {
	sn := h.Core.Snapshot()
	job := sn.Job(r.namespace, r.arg)
	switch {
	case job == nil:
		return writeResult{}, jobNotFound()
	case job.Stop:
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "rebalance job %q: the job is stopped", job.ID)
	case job.Type != cluster.JobTypeService || job.IsTemplate():
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "rebalance job %q: only service jobs can be rebalanced", job.ID)
	}
	now := time.Now()
	eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerRebalance, now)
	eval.NodeModifyIndex = sn.Index()
	result, err := h.Core.Apply(r.Context(), &state.StopAllocs{At: now.UnixNano(), RequestID: r.requestID(), Evals: []cluster.Evaluation{eval}})
	if err != nil {
		return writeResult{}, err
	}
	result.JobModifyIndex = job.JobModifyIndex
	return registerResult(result), nil
}
