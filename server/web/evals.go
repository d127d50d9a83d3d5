// This file implements the evaluation routes.

package web

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) evalEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.EvalsList:      {read: listEvals},
		api.EvalsDelete:    {write: h.deleteEvals, audit: "delete evaluations"},
		api.EvalsCount:     {read: countEvals},
		api.EvalRead:       {read: withPathID("eval", readEval)},
		api.EvalAllocsList: {read: withPathID("eval", listEvalAllocs)},
	}
}

// evalList returns the requested page of evaluations.
func evalList(r *request, sn *state.Snapshot) (page, error) {
	evals := sn.Evals()
	if r.list.prefix != "" {
		evals = slices.Values(sn.EvalsByPrefix(r.list.prefix))
	}
	status, job := r.query.Get("status"), r.query.Get("job")
	requested := filterSeq(evals, func(e *cluster.Evaluation) bool {
		return r.canList(acl.Resource{Namespace: e.Namespace, Job: e.JobID}) && (status == "" || e.Status == status) && (job == "" || e.JobID == job)
	})
	return lister[cluster.Evaluation, *cluster.Evaluation]{
		cursor: func(e *cluster.Evaluation) cursor { return r.ageCursor(e.CreateIndex, e.ID) },
		view:   func(e *cluster.Evaluation) *cluster.Evaluation { return e },
	}.list(r, requested)
}

func listEvals(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.TableKey(state.Evals)}, func(api.Meta) (any, error) { return evalList(r, sn) }}, nil
}

func countEvals(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.TableKey(state.Evals)}, func(meta api.Meta) (any, error) {
		all := *r
		all.list.perPage, all.list.next = 0, ""
		found, err := evalList(&all, sn)
		if err != nil {
			return nil, err
		}
		return api.CountResponse{Count: len(found.items.([]*cluster.Evaluation)), Meta: meta}, nil
	}}, nil
}

func readEval(r *request, sn *state.Snapshot, id cluster.ID) (readResult, error) {
	related, err := r.boolParam("related")
	if err != nil {
		return readResult{}, err
	}
	eval := sn.Eval(id)
	switch {
	case eval == nil:
		return notFoundResult("eval", state.EvalKey(id)), nil
	case related:
		return staticResult(api.EvaluationView{Evaluation: eval, RelatedEvals: relatedEvals(sn, eval)}, state.EvalKey(id)), nil
	}
	return staticResult(eval, state.EvalKey(id)), nil
}

// relatedEvals returns the job's other evaluations that are linked to eval, directly or indirectly,
// oldest first.
func relatedEvals(sn *state.Snapshot, eval *cluster.Evaluation) []*cluster.Evaluation {
	all := slices.Collect(sn.EvalsByJob(eval.Namespace, eval.JobID))
	family := map[cluster.ID]bool{eval.ID: true}
	for grown := true; grown; {
		grown = false
		for _, e := range all {
			linked := []cluster.ID{e.ID, e.NextEval, e.PreviousEval, e.BlockedEval}
			if !slices.ContainsFunc(linked, func(id cluster.ID) bool { return family[id] }) {
				continue
			}
			for _, id := range linked {
				if !id.IsZero() && !family[id] {
					family[id], grown = true, true
				}
			}
		}
	}
	return slices.DeleteFunc(all, func(e *cluster.Evaluation) bool { return e.ID == eval.ID || !family[e.ID] })
}

func listEvalAllocs(r *request, sn *state.Snapshot, id cluster.ID) (readResult, error) {
	keys := []state.Key{state.EvalKey(id)}
	if eval := sn.Eval(id); eval != nil {
		keys = append(keys, state.JobAllocsKey(eval.Namespace, eval.JobID))
	}
	return allocListResult(r, sn.AllocsByEval(id), keys...)
}
