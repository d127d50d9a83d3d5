// This file implements the job statuses route, which returns all that a list of jobs displays.

package web

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// maxWatchedJobs is the largest page whose jobs a blocking query watches one by one. With more, it
// wakes for the allocations and deployments of any job.
const maxWatchedJobs = 100

// listJobStatuses returns a page of job statuses. A blocking query wakes for a change of any job,
// which can move jobs between pages, and of the allocations and deployments on the page.
func (h *apiHandler) listJobStatuses(r *request, sn *state.Snapshot) (readResult, error) {
	jobs, err := h.requestedJobs(r, sn)
	if err != nil {
		return readResult{}, err
	}
	paged := *r
	paged.list.reverse = !r.list.reverse // newest first
	if _, err := strconv.ParseUint(r.list.next, 10, 64); err == nil {
		// Nomad's token is a modify index alone, and its clients compute such tokens themselves.
		paged.list.next += "."
		if paged.list.reverse {
			paged.list.next += "\xff"
		}
	}
	found, err := lister[cluster.Job, api.JobStatus]{
		cursor: func(j *cluster.Job) cursor { return cursor{index: j.ModifyIndex, id: j.Namespace + "." + j.ID} },
		view:   func(j *cluster.Job) api.JobStatus { return jobStatus(sn, j) },
	}.list(&paged, jobs)
	if err != nil {
		return readResult{}, err
	}
	statuses, keys := found.items.([]api.JobStatus), []state.Key{state.TableKey(state.Jobs)}
	if len(statuses) > maxWatchedJobs {
		return staticResult(found, append(keys, state.TableKey(state.Allocs), state.TableKey(state.Deployments))...), nil
	}
	for i := range statuses {
		s := &statuses[i]
		keys = append(keys, state.JobAllocsKey(s.Namespace, s.ID), state.JobDeploymentsKey(s.Namespace, s.ID))
	}
	return staticResult(found, keys...), nil
}

// requestedJobs yields the readable jobs that the body names, or without a body, those of the
// request's namespace.
func (h *apiHandler) requestedJobs(r *request, sn *state.Snapshot) (iter.Seq[*cluster.Job], error) {
	children, err := r.boolParam("include_children")
	if err != nil {
		return nil, err
	}
	jobs := sn.Jobs(r.namespace, r.list.prefix)
	if r.ContentLength != 0 {
		req, err := h.readJobStatusesRequest(r)
		if err != nil {
			return nil, err
		}
		named := map[*cluster.Job]bool{}
		for _, key := range req.Jobs {
			if job := sn.Job(key.Namespace, key.ID); job != nil {
				named[job] = true
			}
		}
		jobs, children, r.list.perPage = maps.Keys(named), children || req.IncludeChildren, 0
	}
	return filterSeq(jobs, func(j *cluster.Job) bool {
		return (children || j.ParentID == "") && r.authorizer.May(api.ReadJob, acl.Resource{Namespace: j.Namespace, Job: j.ID})
	}), nil
}

// readJobStatusesRequest decodes the body, and leaves it for the next read of a blocking query. It
// denies a request for the jobs of one namespace in which the caller may read none.
func (h *apiHandler) readJobStatusesRequest(r *request) (req api.JobStatusesRequest, err error) {
	rewind, err := r.bufferBody()
	if err != nil {
		return req, err
	}
	rewind()
	defer rewind()
	if err := r.decode("jobs", &req); err != nil {
		return req, err
	}
	if len(req.Jobs) == 0 {
		return req, cluster.Errorf(cluster.CodeInvalid, "read job statuses: no jobs in request: list them in Jobs, or omit the body")
	}
	for i := range req.Jobs {
		req.Jobs[i].Namespace = cmp.Or(req.Jobs[i].Namespace, cluster.DefaultNamespace)
	}
	first := req.Jobs[0].Namespace
	if r.authorizer.Some(api.ReadJob, first) || slices.ContainsFunc(req.Jobs, func(k cluster.JobKey) bool { return k.Namespace != first }) {
		return req, nil
	}
	return req, h.requireCapability(r, api.ReadJob, acl.Resource{Namespace: first})
}

func jobStatus(sn *state.Snapshot, j *cluster.Job) api.JobStatus {
	s := api.JobStatus{
		ID: j.ID, Namespace: j.Namespace, Name: j.Name, Type: j.Type, NodePool: j.NodePool, Datacenters: j.Datacenters, Priority: j.Priority,
		Version: j.Version, SubmitTime: j.SubmitTime, ModifyIndex: j.ModifyIndex, ParentID: j.ParentID, Stop: j.Stop, Status: j.Status,
	}
	_, s.IsPack = j.Meta["pack.name"]
	for i := range j.TaskGroups {
		s.GroupCountSum += j.TaskGroups[i].Count
	}
	if j.IsTemplate() {
		s.ChildStatuses = []string{}
		for child := range sn.Launched(j.Namespace, j.ID) {
			s.ChildStatuses = append(s.ChildStatuses, child.Status)
		}
		return s
	}
	for a := range sn.AllocsByJob(j.Namespace, j.ID) {
		if a.Job.CreateIndex == j.CreateIndex { // not of a purged job with the same ID
			s.Allocs = append(s.Allocs, jobStatusAlloc(a))
		}
	}
	if d := sn.LatestDeployment(j.Namespace, j.ID); d != nil && d.JobCreateIndex == j.CreateIndex {
		s.LatestDeployment = jobStatusDeployment(d)
	}
	return s
}

func jobStatusAlloc(a *cluster.Allocation) api.JobStatusAlloc {
	s := api.JobStatusAlloc{ID: a.ID, Group: a.TaskGroup, ClientStatus: a.ClientStatus, NodeID: a.NodeID, JobVersion: a.Job.Version, FollowupEvalID: a.Details().FollowupEvalID}
	s.DeploymentStatus.Canary = a.Canary()
	if a.Health != cluster.HealthUnknown {
		s.DeploymentStatus.Healthy = new(a.Health == cluster.HealthHealthy)
	}
	return s
}

func jobStatusDeployment(d *cluster.Deployment) *api.JobStatusDeployment {
	running := d.Status == cluster.DeploymentRunning
	s := &api.JobStatusDeployment{ID: d.ID, IsActive: d.Active(), JobVersion: d.JobVersion, Status: d.Status, StatusDescription: d.StatusDescription,
		AllAutoPromote: running, RequiresPromotion: running && d.AwaitsPromotion()}
	for _, g := range d.TaskGroups {
		if g.DesiredCanaries > 0 && !g.AutoPromote {
			s.AllAutoPromote = false
		}
	}
	return s
}
