package web

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/state"
)

// This file implements changes to a registered job: revert, tag, scale and evaluate. A job's
// version never decreases: reverting and scaling register a new version. The leader passes the
// job's modify index with its decision, and the state store rejects the command if the job has
// changed.
//
// The new version also has a job source: after a revert, that of the older version; after scaling,
// that of the previous version, with the old count. `job run -preserve-counts` runs that source
// again without changing the count.

// checkJobID rejects a body that names a different job than the path.
func (r *request) checkJobID(named string) error {
	if named != "" && named != r.arg {
		return cluster.Errorf(cluster.CodeInvalid, "Job ID does not match: the path has %.128q, the body %.128q", r.arg, named)
	}
	return nil
}

func registerResult(result state.Result) writeResult {
	return writeResult{registerResponse(result), result.Index}
}

func registerResponse(result state.Result) api.JobRegisterResponse {
	response := api.JobRegisterResponse{EvalID: result.EvalID, JobModifyIndex: result.JobModifyIndex,
		Meta: api.Meta{Index: result.Index, KnownLeader: true}}
	if !result.EvalID.IsZero() {
		response.EvalCreateIndex = result.Index
	}
	return response
}

// revertJob registers an older version of a job as its next version.
func (h *apiHandler) revertJob(r *request) (writeResult, error) {
	var req api.JobRevertRequest
	if err := r.decode("revert", &req); err != nil {
		return writeResult{}, err
	}
	if err := r.checkJobID(req.JobID); err != nil {
		return writeResult{}, err
	}
	if result, done := h.cachedResult(r); done {
		return registerResult(result), nil
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		job := sn.Job(r.namespace, r.arg)
		if job == nil {
			return writeResult{}, jobNotFound()
		}
		if prior := req.EnforcePriorVersion; prior != nil && *prior != job.Version {
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "Current job has version %d; enforcing version %d", job.Version, *prior)
		}
		if req.JobVersion == job.Version {
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "can't revert to current version")
		}
		old := sn.JobVersion(r.namespace, r.arg, req.JobVersion)
		if old == nil {
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "job %q in namespace %q at version %d not found", job.ID, job.Namespace, req.JobVersion)
		}
		source, warning := sn.Submission(r.namespace, r.arg, req.JobVersion), ""
		if name, isWorkload := projects.WorkloadProject(sn, h.variables.keys.Open, job); isWorkload {
			if !project.RunsOnlyOnce(job) {
				if result, err := h.revertWorkload(r, name, old); cluster.CodeOf(err) != cluster.CodeForbidden {
					return result, err
				}
				warning = kubedeploy.UnrestoredWarning(job.ID)
			}
			if next := project.KeepingRoutes(old, job); next != old {
				old, source = next, nil
			}
		}
		if obstacle := projects.CopyObstacle(sn, h.variables.keys.Open, old, job); obstacle != "" {
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "revert job %q to version %d: %s", job.ID, old.Version, obstacle)
		}
		return h.registerVersion(r, job, old, source, warning)
	})
}

// registerVersion registers an old version again with its source, unless the job has changed since
// it was read. The response has the warning.
func (h *apiHandler) registerVersion(r *request, job, version *cluster.Job, source *state.Submission, warning string) (writeResult, error) {
	next := *version
	next.Status, next.StatusDescription, next.Stable, next.VersionTag = "", "", false, nil
	preserveAutoscaledCounts(h.Core.Snapshot(), &next, job)
	if err := h.admitVolumes(r, &next); err != nil {
		return writeResult{}, err
	}
	if err := h.admitHostAccess(r, h.Core.Snapshot(), &next); err != nil {
		return writeResult{}, err
	}
	if err := admitJob(&next); err != nil {
		return writeResult{}, err
	}
	if _, err := h.admitTasks(h.Core.Snapshot(), &next); err != nil {
		return writeResult{}, err
	}
	now := time.Now()
	result, err := h.commitJob(r, &state.RegisterJob{
		At: now.UnixNano(), RequestID: r.requestID(), Job: &next, Eval: newJobEval(&next, cluster.TriggerJobRegister, now),
		EnforceIndex: true, JobModifyIndex: job.JobModifyIndex, Source: source,
	})
	if err != nil {
		return writeResult{}, err
	}
	response := registerResponse(result)
	response.Warnings = warning
	return writeResult{response, result.Index}, nil
}

// newJobEval returns an evaluation for a job change, or nil for a periodic or parameterized job.
func newJobEval(job *cluster.Job, trigger string, now time.Time) *cluster.Evaluation {
	if job.IsTemplate() {
		return nil
	}
	return new(job.NewEval(cluster.IDFrom(randomSeed(), 0), trigger, now))
}

// jobVersion identifies the given version of a job, or its newest version if latest is set.
func (r *request) jobVersion(sn *state.Snapshot, id string, number uint64, latest bool) (state.JobVersion, error) {
	job := sn.Job(r.namespace, id)
	if job == nil {
		return state.JobVersion{}, jobNotFound()
	}
	if latest {
		number = job.Version
	}
	return state.JobVersion{Namespace: job.Namespace, ID: job.ID, CreateIndex: job.CreateIndex, Version: number}, nil
}

// markStable sets whether a job version is stable.
func (h *apiHandler) markStable(r *request) (writeResult, error) {
	var req api.JobStableRequest
	if err := r.decode("stability", &req); err != nil {
		return writeResult{}, err
	}
	if err := r.checkJobID(req.JobID); err != nil {
		return writeResult{}, err
	}
	version, err := r.jobVersion(h.Core.Snapshot(), r.arg, req.JobVersion, false)
	if err != nil {
		return writeResult{}, err
	}
	result, err := h.Core.Apply(r.Context(), &state.MarkVersion{At: time.Now().UnixNano(), RequestID: r.requestID(), Version: version, Stable: &req.Stable})
	if err != nil {
		return writeResult{}, err
	}
	return writeResult{api.IndexResponse{Meta: api.Meta{Index: result.Index, KnownLeader: true}}, result.Index}, nil
}

// maxTag and maxTagDescription limit a version tag's name and description, in bytes.
const (
	maxTag            = 64
	maxTagDescription = 1000
)

func (h *apiHandler) tagJob(r *request) (writeResult, error) {
	var req api.JobTagRequest
	if err := r.decode("tag", &req); err != nil {
		return writeResult{}, err
	}
	id, name := r.route.Split(r.arg)
	if len(name) > maxTag || len(req.Description) > maxTagDescription {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "tag a version of job %.128q: the name is limited to %d bytes and the description to %d",
			id, maxTag, maxTagDescription)
	}
	version, err := r.jobVersion(h.Core.Snapshot(), id, req.Version, req.Latest)
	if err != nil {
		return writeResult{}, err
	}
	return h.markVersion(r, &state.MarkVersion{Version: version, Tag: &cluster.JobVersionTag{Name: name, Description: req.Description}})
}

func (h *apiHandler) untagJob(r *request) (writeResult, error) {
	if result, done := h.cachedResult(r); done {
		return writeResult{api.JobTagResponse{Meta: api.Meta{Index: result.Index, KnownLeader: true}}, result.Index}, nil
	}
	id, name := r.route.Split(r.arg)
	sn := h.Core.Snapshot()
	for _, job := range sn.JobVersions(r.namespace, id) {
		if job.VersionTag != nil && job.VersionTag.Name == name {
			version, err := r.jobVersion(sn, id, job.Version, false)
			if err != nil {
				return writeResult{}, err
			}
			return h.markVersion(r, &state.MarkVersion{Version: version, Untag: true})
		}
	}
	return writeResult{}, cluster.Errorf(cluster.CodeNotFound, "tag %.128q not found on job %.128q: `cluster job history %[2]s` lists the tags", name, id)
}

// markVersion commits the command and responds with the version's tag.
func (h *apiHandler) markVersion(r *request, command *state.MarkVersion) (writeResult, error) {
	command.At, command.RequestID = time.Now().UnixNano(), r.requestID()
	result, err := h.Core.Apply(r.Context(), command)
	if err != nil {
		return writeResult{}, err
	}
	response := api.JobTagResponse{Meta: api.Meta{Index: result.Index, KnownLeader: true}}
	if v := h.Core.Snapshot().JobVersion(command.Version.Namespace, command.Version.ID, command.Version.Version); v != nil && v.VersionTag != nil {
		response.JobVersionTag = *v.VersionTag
	}
	return writeResult{response, result.Index}, nil
}

// scaleJob changes a group's count, or only records a scaling event.
func (h *apiHandler) scaleJob(r *request) (writeResult, error) {
	var req api.JobScaleRequest
	if err := r.decode("scaling", &req); err != nil {
		return writeResult{}, err
	}
	if err := r.checkJobID(req.Target["Job"]); err != nil {
		return writeResult{}, err
	}
	switch {
	case req.Target["Group"] == "":
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "scale job %.128q: missing task group: set Group in Target", r.arg)
	case req.Error && req.Count != nil:
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "scale job %.128q: an error event must not have a count", r.arg)
	}
	if result, done := h.cachedResult(r); done {
		return registerResult(result), nil
	}
	change := func(sn *state.Snapshot) (writeResult, error) { return h.scale(r, sn, &req) }
	if req.JobModifyIndex != 0 {
		return change(h.Core.Snapshot())
	}
	return h.retryOnConflict(change)
}

// scale makes one attempt of scaleJob against sn.
func (h *apiHandler) scale(r *request, sn *state.Snapshot, req *api.JobScaleRequest) (writeResult, error) {
	job := sn.Job(r.namespace, r.arg)
	if job == nil {
		return writeResult{}, jobNotFound()
	}
	if req.JobModifyIndex != 0 && req.JobModifyIndex != job.JobModifyIndex {
		return writeResult{}, cluster.ErrorJobModified.Errorf(cluster.CodeConflict, "Enforcing job modify index %d: job exists with conflicting job modify index: %d",
			req.JobModifyIndex, job.JobModifyIndex)
	}
	name := req.Target["Group"]
	if job.Group(name) == nil {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "task group %.128q specified for scaling does not exist in job", name)
	}
	command := &state.ScaleJob{RequestID: r.requestID(), Namespace: job.Namespace, ID: job.ID, Group: name, JobModifyIndex: job.JobModifyIndex,
		Event: cluster.ScalingEvent{Count: req.Count, Message: req.Message, Error: req.Error, Meta: req.Meta}}
	now := time.Now()
	command.At = now.UnixNano()
	if req.Count != nil {
		if err := checkScaling(job, name, *req.Count); err != nil {
			return writeResult{}, err
		}
		command.Eval = newJobEval(job, cluster.TriggerJobScaling, now)
	}
	result, err := h.Core.Apply(r.Context(), command)
	if err != nil {
		return writeResult{}, err
	}
	return registerResult(result), nil
}

// checkScaling returns an error if the group cannot be scaled to count now.
func checkScaling(job *cluster.Job, name string, count int64) error {
	group := job.Group(name)
	if err := group.CheckCount(count); err != nil {
		return err
	}
	if job.Stop {
		return cluster.Errorf(cluster.CodeInvalid, "scale job %q: the job is stopped: run it first", job.ID)
	}
	next := *job
	next.TaskGroups = slices.Clone(job.TaskGroups)
	next.Group(name).Count = int(count)
	return admitJob(&next)
}

// readJobScaling returns the allocation counts and scaling events of a job's groups.
func readJobScaling(r *request, sn *state.Snapshot) (readResult, error) {
	return jobResult(r, sn, func(job *cluster.Job) any {
		scaling := api.JobScaling{JobID: job.ID, Namespace: job.Namespace, JobCreateIndex: job.CreateIndex, JobModifyIndex: job.JobModifyIndex,
			JobStopped: job.Stop, TaskGroups: map[string]api.GroupScaling{}}
		events := sn.ScalingEvents(job.Namespace, job.ID)
		for i := range job.TaskGroups {
			g := &job.TaskGroups[i]
			scaling.TaskGroups[g.Name] = api.GroupScaling{Desired: g.Count, Events: orEmpty(events[g.Name])}
		}
		for a := range sn.AllocsByJob(job.Namespace, job.ID) {
			g, want := scaling.TaskGroups[a.TaskGroup]
			if !want || a.Terminal() || a.Job.CreateIndex != job.CreateIndex {
				continue
			}
			g.Placed++
			if a.ClientStatus == cluster.ClientRunning {
				g.Running++
			}
			switch a.Health {
			case cluster.HealthHealthy:
				g.Healthy++
			case cluster.HealthUnhealthy:
				g.Unhealthy++
			}
			scaling.TaskGroups[a.TaskGroup] = g
		}
		return scaling
	}, state.JobAllocsKey(r.namespace, r.arg))
}

// evaluateJob creates an evaluation for a job. ForceReschedule also stops its failed allocations,
// so that they are replaced regardless of their reschedule policy.
func (h *apiHandler) evaluateJob(r *request) (writeResult, error) {
	var req api.JobEvaluateRequest
	if err := r.decodeOptional("evaluation", &req); err != nil {
		return writeResult{}, err
	}
	if err := r.checkJobID(req.JobID); err != nil {
		return writeResult{}, err
	}
	sn := h.Core.Snapshot()
	job := sn.Job(r.namespace, r.arg)
	switch {
	case job == nil:
		return writeResult{}, jobNotFound()
	case job.IsTemplate():
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "evaluate job %q: it is a periodic or parameterized job; evaluate one of its child jobs", job.ID)
	}
	var stops []cluster.Stop
	for a := range sn.AllocsByJob(job.Namespace, job.ID) {
		if req.EvalOptions.ForceReschedule && a.ClientStatus == cluster.ClientFailed && a.DesiredStatus == cluster.DesiredRun &&
			a.Details().NextAllocation.IsZero() && job.Group(a.TaskGroup) != nil {
			stops = append(stops, cluster.Stop{ID: a.ID, Description: cluster.RescheduledByUser,
				Transition: cluster.DesiredTransition{Reschedule: true}})
		}
	}
	now := time.Now()
	eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobRegister, now)
	result, err := h.Core.Apply(r.Context(), &state.StopAllocs{
		At: now.UnixNano(), RequestID: r.requestID(), Stops: stops, Evals: []cluster.Evaluation{eval}})
	if err != nil {
		return writeResult{}, err
	}
	result.JobModifyIndex = job.JobModifyIndex
	return registerResult(result), nil
}

// submission returns the job source to store. It returns nil if there is none, and nil with a
// warning if it is too large.
func (h *apiHandler) submission(s *api.JobSubmission) (kept *state.Submission, warning string) {
	if s == nil || s.Source == "" {
		return nil, ""
	}
	size, limit := len(s.Source)+len(s.Variables), cmp.Or(h.MaxSource, cluster.MaxJobSize)
	for name, value := range s.VariableFlags {
		size += len(name) + len(value)
	}
	if size > limit {
		return nil, fmt.Sprintf("job source size of %s exceeds maximum of %s and will be discarded",
			bytesize.Format(size), bytesize.Format(max(limit, 0)))
	}
	return &state.Submission{Source: s.Source, Format: s.Format, VariableFlags: maps.Clone(s.VariableFlags), Variables: s.Variables}, ""
}
