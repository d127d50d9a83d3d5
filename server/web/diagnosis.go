// This file implements the job diagnosis routes behind `job why`.

package web

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/diagnosis"
	"github.com/cluster/cluster/server/internal/problems"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
)

// readJobDiagnosis returns a job's condition and its causes, for `job why`.
func (h *apiHandler) readJobDiagnosis(r *request, sn *state.Snapshot) (readResult, error) {
	keys := []state.Key{state.JobAllocsKey(r.namespace, r.arg), state.JobEvalsKey(r.namespace, r.arg), state.TableKey(state.Deployments), state.TableKey(state.Nodes)}
	keys = append(keys, state.TableKey(state.Volumes), state.ImagesKey())
	return jobResult(r, sn, func(j *cluster.Job) any {
		d := diagnosis.Collect(sn, j, slices.Collect(sn.Nodes()), time.Now(), func(e *cluster.DiagnosisInput) {
			addStorage(r, sn, e)
			e.Preemptor = func(id cluster.ID) *cluster.Allocation { return readableAlloc(r, sn, id) }
		}).Diagnose()
		if source, ok := h.Core.(interface{ RefusedRoutes() []api.Problem }); ok {
			flagRefusedRoutes(d, source.RefusedRoutes())
		}
		return h.flagOutdated(h.flagBlockedRestart(r, sn, j, d))
	}, keys...)
}

// flagRefusedRoutes marks a job as unhealthy if it serves no visitors although its allocations are healthy.
func flagRefusedRoutes(d *cluster.Diagnosis, refused []api.Problem) {
	for _, p := range refused {
		if p.Namespace != d.Namespace || p.JobID != d.JobID {
			continue
		}
		if d.Condition != cluster.ConditionUnhealthy {
			d.Condition, d.Code, d.Since = cluster.ConditionUnhealthy, cluster.CauseRouteRefused, 0
			d.Text = d.JobID + " is running, but refuses the ingress's connections"
		}
		at := len(d.Causes)
		if d.Code == cluster.CauseRouteRefused {
			at = 0
		}
		d.Causes = slices.Insert(d.Causes, at, cluster.Cause{Code: cluster.CauseRouteRefused, Text: p.Title, Details: []string{p.Detail},
			Remedies: []cluster.Remedy{{Text: p.Remedy}, {Command: p.Command, Text: "lists the routes with their ports"}}})
	}
}

// addStorage adds the volumes and pushed images that the caller may read.
func addStorage(r *request, sn *state.Snapshot, e *cluster.DiagnosisInput) {
	namespace := e.Job.Namespace
	if r.authorizer.May(api.ReadVolume, acl.Resource{Namespace: namespace}) {
		e.Volumes, e.Claims = slices.Collect(sn.Volumes(namespace)), slices.Collect(sn.ClaimsOfJob(e.Job))
		volumes.AddBackups(sn, e)
		e.ReplicaAdvice = problems.ReplicaAdvice(sn, e.Job)
	}
	for image := range sn.Images(namespace) {
		if image.UsedBy(e.Job) || r.authorizer.May(api.ImagesList.Needs, imageResource(namespace, image.Name)) {
			e.Images = append(e.Images, image)
		}
	}
}

// listJobConditions returns the condition of each job.
func (h *apiHandler) listJobConditions(r *request, sn *state.Snapshot) (readResult, error) {
	jobs := lister[cluster.Job, api.JobCondition]{
		cursor: func(j *cluster.Job) cursor { return cursor{namespace: j.Namespace, id: j.ID} },
		view:   h.conditionView(sn),
		sorted: true,
	}
	keys := []state.Key{state.TableKey(state.Jobs), state.TableKey(state.Allocs), state.TableKey(state.Evals), state.TableKey(state.Deployments), state.TableKey(state.Nodes)}
	return readResult{keys, func(api.Meta) (any, error) {
		return jobs.list(r, filterSeq(sn.Jobs(r.namespace, r.list.prefix), func(j *cluster.Job) bool { return r.canList(acl.Resource{Namespace: j.Namespace, Job: j.ID}) }))
	}}, nil
}
