// This file implements the routes that read jobs.

package web

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/diagnosis"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) jobEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.JobRevert:         {write: h.revertJob, audit: "revert job"},
		api.JobStable:         {write: h.markStable, audit: "mark version of job"},
		api.JobTag:            {write: h.tagJob, audit: "tag version of job"},
		api.JobUntag:          {write: h.untagJob, audit: "untag version of job"},
		api.JobScale:          {write: h.scaleJob, audit: "scale job"},
		api.JobScaleState:     {read: readJobScaling},
		api.JobsList:          {read: listJobs, run: aboutNamespace},
		api.JobFeaturesRead:   {read: h.readJobFeatures, run: aboutNamespace},
		api.JobStatusesList:   {read: h.listJobStatuses},
		api.JobStatusesSelect: {read: h.listJobStatuses},
		api.JobsRegister:      {write: h.registerJob, audit: "register job", run: aboutNamespace},
		api.JobRegister:       {write: h.registerJob, audit: "register job", run: aboutNamespace},
		api.JobPlan:           {write: h.planJob, unaudited: true, run: aboutNamespace},
		api.JobsParse:         {local: parseJob},
		api.JobValidate:       {local: h.validateJob, run: aboutNamespace},
		api.JobRead:           {read: readJob, run: aboutNamespace},
		api.JobDeregister:     {write: h.deregisterJob, audit: "stop job", run: aboutJob},
		api.JobEvaluate:       {write: h.evaluateJob, audit: "evaluate job"},
		api.JobVersionsList:   {read: h.listJobVersions, run: aboutNamespace},
		api.JobAllocsList:     {read: listJobAllocs, run: aboutNamespace},
		api.JobEvalsList:      {read: listJobEvals, run: aboutNamespace},
		api.JobDeploysList:    {read: listJobDeployments, run: aboutNamespace},
		api.JobLatestDeploy:   {read: readJobDeployment, run: aboutNamespace},
		api.JobSummaryRead:    {read: readJobSummary},
		api.JobWhyRead:        {read: h.readJobDiagnosis, run: aboutJob},
		api.JobsConditions:    {read: h.listJobConditions},
		api.JobsMoves:         {read: h.listMoves},
		api.JobRebalance:      {write: h.rebalanceJob, audit: "rebalance job"},
		api.JobServicesList:   {read: listJobServices},
		api.JobSubmissionGet:  {read: readSubmission, run: aboutJob},
	}
}

func jobNotFound() error { return cluster.Errorf(cluster.CodeNotFound, "job not found") }

func listJobs(r *request, sn *state.Snapshot) (readResult, error) {
	return listJobsMatching(r, sn, func(*cluster.Job) bool { return true })
}

func listJobsMatching(r *request, sn *state.Snapshot, want func(*cluster.Job) bool) (readResult, error) {
	withMeta, err := r.boolParam("meta")
	if err != nil {
		return readResult{}, err
	}
	jobs := lister[cluster.Job, api.JobListStub]{
		cursor: func(j *cluster.Job) cursor { return cursor{namespace: j.Namespace, id: j.ID} },
		view:   func(j *cluster.Job) api.JobListStub { return jobStub(sn, j, withMeta) },
		sorted: true,
	}
	keys := []state.Key{state.TableKey(state.Jobs), state.TableKey(state.Allocs), state.TableKey(state.Evals)} // job summaries depend on the last two
	return readResult{keys, func(api.Meta) (any, error) {
		return jobs.list(r, filterSeq(sn.Jobs(r.namespace, r.list.prefix), func(j *cluster.Job) bool {
			return want(j) && r.canList(acl.Resource{Namespace: j.Namespace, Job: j.ID})
		}))
	}}, nil
}

func jobStub(sn *state.Snapshot, j *cluster.Job, withMeta bool) api.JobListStub {
	stub := api.JobListStub{
		ID: j.ID, ParentID: j.ParentID, Periodic: j.IsPeriodic(), ParameterizedJob: j.IsParameterized(), Name: j.Name, Namespace: j.Namespace, Datacenters: j.Datacenters, NodePool: j.NodePool, Type: j.Type,
		Priority: j.Priority, Stop: j.Stop, Status: j.Status, StatusDescription: j.StatusDescription,
		JobSummary:  sn.JobSummary(j.Namespace, j.ID),
		CreateIndex: j.CreateIndex, ModifyIndex: j.ModifyIndex, JobModifyIndex: j.JobModifyIndex, SubmitTime: j.SubmitTime,
	}
	if withMeta {
		stub.Meta = j.Meta
	}
	return stub
}

// jobResult returns a read result computed from the requested job. A blocking query can wait for a
// missing job.
func jobResult(r *request, sn *state.Snapshot, value func(*cluster.Job) any, keys ...state.Key) (readResult, error) {
	keys = append(keys, state.JobKey(r.namespace, r.arg))
	job := sn.Job(r.namespace, r.arg)
	if job == nil {
		return notFoundResult("job", keys...), nil
	}
	return readResult{keys, func(api.Meta) (any, error) { return value(job), nil }}, nil
}

func readJob(r *request, sn *state.Snapshot) (readResult, error) {
	ports, err := r.boolParam("ports")
	if err != nil {
		return readResult{}, err
	}
	if ports {
		return jobResult(r, sn, func(j *cluster.Job) any { return api.JobWithPorts{Job: j, Ports: openPorts(sn, j)} }, state.JobAllocsKey(r.namespace, r.arg))
	}
	return jobResult(r, sn, jobViewOf)
}

func readJobSummary(r *request, sn *state.Snapshot) (readResult, error) {
	return jobResult(r, sn, func(j *cluster.Job) any {
		summary := sn.JobSummary(j.Namespace, j.ID)
		summary.HeldUp = diagnosis.BlockedLaunch(sn, j, time.Now())
		return summary
	}, state.JobAllocsKey(r.namespace, r.arg), state.JobEvalsKey(r.namespace, r.arg))
}

func listJobAllocs(r *request, sn *state.Snapshot) (readResult, error) {
	all, err := r.boolParam("all")
	if err != nil {
		return readResult{}, err
	}
	job := sn.Job(r.namespace, r.arg)
	allocs := filterSeq(sn.AllocsByJob(r.namespace, r.arg), func(a *cluster.Allocation) bool {
		return all || job == nil || a.Job.CreateIndex == job.CreateIndex
	})
	return allocListResult(r, allocs, state.JobAllocsKey(r.namespace, r.arg))
}

func listJobEvals(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.JobEvalsKey(r.namespace, r.arg)}, func(api.Meta) (any, error) {
		evals := slices.Collect(sn.EvalsByJob(r.namespace, r.arg))
		slices.Reverse(evals)
		return orEmpty(evals), nil
	}}, nil
}

func listJobDeployments(r *request, sn *state.Snapshot) (readResult, error) {
	all, err := r.boolParam("all")
	if err != nil {
		return readResult{}, err
	}
	return readResult{[]state.Key{state.JobDeploymentsKey(r.namespace, r.arg)}, func(api.Meta) (any, error) {
		job := sn.Job(r.namespace, r.arg)
		views := []api.DeploymentView{}
		for d := range sn.DeploymentsByJob(r.namespace, r.arg) {
			if all || job == nil || d.JobCreateIndex == job.CreateIndex {
				views = append(views, deploymentView(d))
			}
		}
		slices.Reverse(views)
		return views, nil
	}}, nil
}

func readJobDeployment(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.JobDeploymentsKey(r.namespace, r.arg)}, func(api.Meta) (any, error) {
		if d := sn.LatestDeployment(r.namespace, r.arg); d != nil {
			return deploymentView(d), nil
		}
		return nil, nil
	}}, nil
}

func listJobServices(r *request, sn *state.Snapshot) (readResult, error) {
	return jobResult(r, sn, func(j *cluster.Job) any {
		found := []cluster.ServiceRegistration{}
		for a := range sn.AllocsByJob(j.Namespace, j.ID) {
			found = append(found, cluster.Registrations(a, sn.Node(a.NodeID))...)
		}
		return found
	}, state.JobAllocsKey(r.namespace, r.arg))
}

func readSubmission(r *request, sn *state.Snapshot) (readResult, error) {
	version, err := strconv.ParseUint(r.query.Get("version"), 10, 64)
	if err != nil {
		return readResult{}, cluster.Errorf(cluster.CodeInvalid, "read submission: expected a number in ?version=, got %.100q", r.query.Get("version"))
	}
	key := state.JobKey(r.namespace, r.arg)
	source, job := sn.Submission(r.namespace, r.arg, version), sn.JobVersion(r.namespace, r.arg, version)
	if source == nil || job == nil {
		return notFoundResult("job source", key), nil
	}
	return staticResult(api.JobSubmission{
		Source: source.Source, Format: source.Format, VariableFlags: source.VariableFlags, Variables: source.Variables,
		Namespace: job.Namespace, JobID: job.ID, Version: job.Version, JobModifyIndex: job.JobModifyIndex,
	}, key), nil
}

// orEmpty replaces a nil slice with an empty one, which is encoded as [].
func orEmpty[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}

// notSupported returns the 501 error for an unsupported feature, with an alternative.
func notSupported(what, instead string) error {
	return &statusError{http.StatusNotImplemented, cluster.Errorf(cluster.CodeRejected, "%s: not supported in this version; %s", what, instead)}
}

// matchesPrefix reports whether name starts with the request's prefix parameter.
func (r *request) matchesPrefix(name string) bool { return strings.HasPrefix(name, r.list.prefix) }
