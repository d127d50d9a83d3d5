// This file implements dispatching parameterized jobs and forcing periodic ones.

package web

import (
	"encoding/binary"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// maxDispatch limits a raw dispatch payload. It exceeds cluster.MaxPayload, so that a slightly
// oversized payload is still read and gets a precise error.
const maxDispatch = 4 * cluster.MaxPayload

func (h *apiHandler) launchEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.JobDispatch:        {write: h.dispatchJob, audit: "dispatch job"},
		api.JobDispatchPayload: {write: h.dispatchPayload, audit: "dispatch job"},
		api.JobPeriodicForce:   {write: h.forceJob, audit: "launch job"},
	}
}

// dispatchJob dispatches a parameterized job.
func (h *apiHandler) dispatchJob(r *request) (writeResult, error) {
	var req api.JobDispatchRequest
	if err := r.decodeOptional("dispatch", &req); err != nil {
		return writeResult{}, err
	}
	if req.JobID != "" && req.JobID != r.arg {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "Job ID does not match: the path has %.128q, the body %.128q", r.arg, req.JobID)
	}
	return h.dispatch(r, cluster.Dispatch{Payload: req.Payload, Meta: req.Meta, Prefix: req.IdPrefixTemplate, Priority: req.Priority})
}

// dispatchPayload is like dispatchJob, but the body is the raw payload.
func (h *apiHandler) dispatchPayload(r *request) (writeResult, error) {
	payload, err := r.readBody("payload", maxDispatch)
	if cluster.CodeOf(err) == cluster.CodeTooLarge {
		return writeResult{}, cluster.Errorf(cluster.CodeTooLarge, "dispatch job %.128q: the payload exceeds the maximum size: the limit is %d bytes", r.arg, cluster.MaxPayload)
	}
	if err != nil {
		return writeResult{}, err
	}
	return h.dispatch(r, cluster.Dispatch{Payload: payload})
}

func (h *apiHandler) dispatch(r *request, d cluster.Dispatch) (writeResult, error) {
	if result, done := h.cachedResult(r); done {
		return dispatchResult(result), nil
	}
	d.Token = r.query.Get("idempotency_token")
	job := h.Core.Snapshot().Job(r.namespace, r.arg)
	if job == nil {
		return writeResult{}, jobNotFound()
	}
	now, seed := time.Now(), randomSeed()
	launch, err := job.DispatchLaunch(d, now, binary.BigEndian.Uint32(seed[8:]))
	if err != nil {
		return writeResult{}, err
	}
	command := &state.LaunchJob{At: now.UnixNano(), RequestID: r.requestID(), Namespace: job.Namespace, ParentID: job.ID,
		CreateIndex: job.CreateIndex, Job: launch}
	if !launch.IsTemplate() {
		eval := launch.NewEval(cluster.IDFrom(seed, 0), cluster.TriggerJobRegister, now)
		command.Eval = &eval
	}
	result, err := h.Core.Apply(r.Context(), command)
	if err != nil {
		return writeResult{}, err
	}
	return dispatchResult(result), nil
}

func dispatchResult(result state.Result) writeResult {
	response := api.JobDispatchResponse{DispatchedJobID: result.LaunchID, EvalID: result.EvalID, JobCreateIndex: result.JobModifyIndex,
		Meta: api.Meta{Index: result.Index, KnownLeader: true}}
	if !result.EvalID.IsZero() {
		response.EvalCreateIndex = result.Index
	}
	return writeResult{response, result.Index}
}

// forceJob launches a periodic job now, outside its schedule.
func (h *apiHandler) forceJob(r *request) (writeResult, error) {
	if result, done := h.cachedResult(r); done {
		return forceResult(result), nil
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) { return h.force(r, sn) })
}

// force makes one attempt of forceJob against the snapshot.
func (h *apiHandler) force(r *request, snapshot *state.Snapshot) (writeResult, error) {
	now, job := time.Now(), snapshot.Job(r.namespace, r.arg)
	if job == nil {
		return writeResult{}, jobNotFound()
	}
	launch, err := forcedLaunch(snapshot, job, now)
	if err != nil {
		return writeResult{}, err
	}
	eval := launch.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerPeriodicJob, now)
	command := &state.LaunchJob{At: now.UnixNano(), RequestID: r.requestID(), Namespace: job.Namespace, ParentID: job.ID,
		CreateIndex: job.CreateIndex, Job: launch, Eval: &eval}
	if job.Periodic.ProhibitOverlap {
		command.Launches = snapshot.Launches(job.Namespace, job.ID) // a concurrent scheduled launch then conflicts, and is skipped on its retry
	}
	result, err := h.Core.Apply(r.Context(), command)
	if err != nil {
		return writeResult{}, err
	}
	return forceResult(result), nil
}

func forceResult(result state.Result) writeResult {
	return writeResult{api.PeriodicForceResponse{EvalID: result.EvalID, EvalCreateIndex: result.Index, LaunchedJobID: result.LaunchID,
		Meta: api.Meta{Index: result.Index, KnownLeader: true}}, result.Index}
}

// forcedLaunch returns the child job for a forced launch. It is named after the next second that
// has neither a scheduled nor an existing launch, so that the schedule is unaffected.
func forcedLaunch(snapshot *state.Snapshot, job *cluster.Job, now time.Time) (*cluster.Job, error) {
	switch {
	case !job.IsPeriodic():
		return nil, cluster.Errorf(cluster.CodeRejected, "launch job %q: not a periodic job: it has no \"periodic\" block", job.ID)
	case job.IsParameterized():
		return nil, cluster.Errorf(cluster.CodeRejected, "launch job %q: it is also parameterized; force the child jobs that \"job dispatch\" creates instead", job.ID)
	case job.Stop:
		return nil, cluster.Errorf(cluster.CodeRejected, "launch job %q: the job is stopped; submit it again with \"job run\"", job.ID)
	}
	slot := func(int64) bool { return false } // a disabled schedule has no launch times, and may be invalid
	if job.Periodic.Enabled {
		slots, err := job.Periodic.Schedule()
		if err != nil {
			return nil, err
		}
		slot = func(second int64) bool { return slots.Next(time.Unix(second-1, 0)).Unix() == second }
	}
	for second := now.Unix(); second < now.Unix()+60; second++ {
		launch := job.PeriodicLaunch(second)
		if !slot(second) && snapshot.Job(launch.Namespace, launch.ID) == nil {
			return launch, nil
		}
	}
	return nil, cluster.Errorf(cluster.CodeRejected, "launch job %q: its schedule already uses every second of the next minute", job.ID)
}
