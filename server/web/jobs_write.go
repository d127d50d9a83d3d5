// This file implements registering, stopping, validating and parsing jobs.

package web

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/web/internal/joblint"
)

// maxRegistration limits the body of a registration: a job and its source, each with its own limit,
// plus room for escaping.
const maxRegistration = 4 * api.MaxBody

// registerJob decodes the job with defaults, resolves its namespace, validates it, and stores it
// with a pending evaluation.
func (h *apiHandler) registerJob(r *request) (writeResult, error) {
	var req api.JobRegisterRequest
	if err := r.decodeUpTo(maxRegistration, "job", &req); err != nil {
		return writeResult{}, err
	}
	if config, err := h.Core.Snapshot().Autoscaling(); err == nil && !config.Enabled && !req.PreserveCounts && !req.PreserveResources {
		return h.register(r, h.Core.Snapshot(), &req)
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) { return h.register(r, sn, &req) })
}

// register makes one attempt of registerJob against sn. Preserved counts and resources come from
// the version that the new one directly follows.
func (h *apiHandler) register(r *request, sn *state.Snapshot, req *api.JobRegisterRequest) (writeResult, error) {
	job, err := decodeJob(req.Job)
	if err != nil {
		return writeResult{}, err
	}
	if err := r.resolveJobScope(job, req.Namespace, req.Region); err != nil {
		return writeResult{}, err
	}
	r.auditObject(job.Namespace, job.ID)
	if err := h.requireCapability(r, api.SubmitJob, acl.Resource{Namespace: job.Namespace, Job: job.ID}); err != nil {
		return writeResult{}, err
	}
	if err := h.admitVolumes(r, job); err != nil {
		return writeResult{}, err
	}
	applyDefaultPool(sn, job, req.Job)
	old := sn.Job(job.Namespace, job.ID)
	job.KeepLaunch(old)
	var kept cluster.Problems
	scaled := false
	if !req.ResetCounts && !req.PreserveCounts {
		kept, scaled = preserveAutoscaledCounts(sn, job, old)
	}
	if err := admitJob(job); err != nil {
		return writeResult{}, err
	}
	if r.route == api.JobRegister && r.arg != job.ID {
		return writeResult{}, jobIDMismatch(r.arg, job)
	}
	warnings, err := h.admitTasks(sn, job)
	if err != nil {
		return writeResult{}, err
	}
	source, warning := h.submission(req.Submission)
	now := time.Now()
	command := &state.RegisterJob{At: now.UnixNano(), RequestID: r.requestID(), Job: job,
		EnforceIndex: req.EnforceIndex, JobModifyIndex: req.JobModifyIndex, Source: source}
	if req.PreserveCounts || req.PreserveResources {
		if err := preserveFromOld(job, old, req); err != nil {
			return writeResult{}, err
		}
	}
	if err := h.admitHostAccess(r, sn, job); err != nil {
		return writeResult{}, err
	}
	if (req.PreserveCounts || req.PreserveResources || scaled) && !req.EnforceIndex {
		command.EnforceIndex, command.JobModifyIndex = true, jobModifyIndex(old)
	}
	if !job.IsTemplate() { // periodic and parameterized jobs have no allocations
		eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobRegister, now)
		if err := setEvalPriority(&eval, req.EvalPriority); err != nil {
			return writeResult{}, err
		}
		command.Eval = &eval
	}
	result, err := h.commitJob(r, command)
	if err != nil {
		return writeResult{}, admissionError(sn, job, err)
	}
	response := registerResponse(result)
	_, variableWarnings := h.planVariables(r, sn, job)
	response.Warnings = strings.TrimSpace(slices.Concat(job.Warnings(), kept, warnings, variableWarnings, joblint.EmptyPool(sn, job), pausedBrokerWarning(sn), cluster.UnknownFields(req.Job)).Lines() + "\n" + warning)
	return writeResult{response, result.Index}, nil
}

// admissionError returns the error with which the state rejected a job, with status 404 if the
// job's namespace does not exist.
func admissionError(sn *state.Snapshot, job *cluster.Job, err error) error {
	if cluster.CodeOf(err) == cluster.CodeRejected && sn.Namespace(job.Namespace) == nil {
		return withStatusNotFound(err)
	}
	return err
}

func jobIDMismatch(path string, job *cluster.Job) error {
	return cluster.Errorf(cluster.CodeInvalid, "Job ID does not match: the path has %.128q, the job %.128q", path, job.ID)
}

// setEvalPriority sets the evaluation's priority. Zero keeps the job's priority.
func setEvalPriority(eval *cluster.Evaluation, priority int) error {
	if priority < 0 || priority > 100 {
		return cluster.Errorf(cluster.CodeInvalid, "read evaluation priority: expected 1 to 100, got %d", priority)
	}
	if priority > 0 {
		eval.Priority = priority
	}
	return nil
}

// decodeJob decodes a job and applies defaults. Problems in the job fail with CodeRejected; JSON
// that is not a job is invalid input.
func decodeJob(raw json.RawMessage) (*cluster.Job, error) {
	if len(raw) == 0 || bytes.Equal(raw, []byte("null")) {
		return nil, cluster.Errorf(cluster.CodeInvalid, "Job must be specified")
	}
	job, err := cluster.DecodeJob(raw)
	if problems, ok := errors.AsType[cluster.Problems](err); ok {
		return nil, problemsError(problems)
	}
	return job, err
}

// admitJob rejects a job that is invalid or that requires an unsupported feature.
func admitJob(job *cluster.Job) error {
	if err := checkJob(job); err != nil {
		return err
	}
	missing, _ := job.CheckSupported()
	return problemsError(missing)
}

// checkJob rejects an invalid job.
func checkJob(job *cluster.Job) error {
	problems := job.Validate()
	if len(problems) == 0 && job.IsPeriodic() && job.Periodic.Enabled {
		if _, err := job.Periodic.Schedule(); err != nil {
			problems = cluster.Problems{{Path: "periodic", Text: err.Error()}}
		}
	}
	return problemsError(problems)
}

// problemsError returns the problems as a CodeRejected error, or nil if there are none.
func problemsError(problems cluster.Problems) error {
	if len(problems) == 0 {
		return nil
	}
	return cluster.Errorf(cluster.CodeRejected, "%w", problems)
}

// resolveJobScope sets the job's namespace and region. The namespace in the query overrides that in
// the body, which overrides the job's. The region in the body overrides the job's.
func (r *request) resolveJobScope(job *cluster.Job, namespace, region string) error {
	if region != "" {
		if err := checkRegion(region); err != nil {
			return err
		}
		job.Region = cluster.GlobalRegion
	}
	if requested := r.query.Get("namespace"); requested != "" {
		namespace = requested
	}
	job.Namespace = cmp.Or(namespace, job.Namespace)
	if job.Namespace == cluster.AllNamespaces {
		return cluster.Errorf(cluster.CodeInvalid, "read namespace: a job must be in a single namespace, not %q", cluster.AllNamespaces)
	}
	return nil
}

// jobNamespace returns the namespace that resolveJobScope will choose, for authorization before the
// job is decoded.
func (r *request) jobNamespace() string {
	var body struct {
		Namespace string
		Job       struct{ Namespace string }
	}
	if r.query.Get("namespace") != "" || decodeJSON("job", r.body, &body) != nil { // the handler reports decoding errors
		return r.namespace
	}
	return cmp.Or(body.Namespace, body.Job.Namespace, r.namespace)
}

// applyDefaultPool gives the job its namespace's default node pool if its JSON, raw, names none.
func applyDefaultPool(sn *state.Snapshot, job *cluster.Job, raw json.RawMessage) {
	var named struct{ NodePool string }
	ns := sn.Namespace(job.Namespace)
	if err := json.Unmarshal(raw, &named); err == nil && named.NodePool == "" && ns != nil {
		job.NodePool = ns.DefaultPool()
	}
}

// preserveFromOld copies the counts and resources that the request preserves from the old version,
// and validates the job again.
func preserveFromOld(job, old *cluster.Job, req *api.JobRegisterRequest) error {
	if old == nil {
		return nil
	}
	if req.PreserveCounts {
		preserveCounts(job, old)
	}
	if req.PreserveResources {
		preserveResources(job, old)
	}
	if err := admitJob(job); err != nil {
		return cluster.Errorf(cluster.CodeOf(err), "preserve counts or resources of version %d: %w", old.Version, err)
	}
	return nil
}

// jobModifyIndex returns the index of the job's last registration, or 0 for a nil job.
func jobModifyIndex(job *cluster.Job) uint64 {
	if job == nil {
		return 0
	}
	return job.JobModifyIndex
}

// preserveCounts copies the counts of the old version's groups, matched by name.
func preserveCounts(job, old *cluster.Job) {
	for i := range job.TaskGroups {
		if group := old.Group(job.TaskGroups[i].Name); group != nil {
			job.TaskGroups[i].Count = group.Count
		}
	}
}

// preserveResources copies the resources of the old version's tasks, matched by name.
func preserveResources(job, old *cluster.Job) {
	for i := range job.TaskGroups {
		group := old.Group(job.TaskGroups[i].Name)
		if group == nil {
			continue
		}
		for k := range job.TaskGroups[i].Tasks {
			if task := group.Task(job.TaskGroups[i].Tasks[k].Name); task != nil {
				job.TaskGroups[i].Tasks[k].Resources = task.Resources
			}
		}
	}
}

// deregisterJob stops a job. A missing job counts as stopped. With job_modify_index, it fails if
// the job has changed since.
func (h *apiHandler) deregisterJob(r *request) (writeResult, error) {
	purge, err := r.boolParam("purge")
	if err != nil {
		return writeResult{}, err
	}
	priority, err := strconv.Atoi(cmp.Or(r.query.Get("eval_priority"), "0"))
	if err != nil {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "read eval_priority %.100q: expected a number", r.query.Get("eval_priority"))
	}
	asOf, err := strconv.ParseUint(cmp.Or(r.query.Get("job_modify_index"), "0"), 10, 64)
	if err != nil {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "read job_modify_index %.100q: expected a number", r.query.Get("job_modify_index"))
	}
	if result, done := h.cachedResult(r); done {
		return deregisterResult(result), nil
	}
	snapshot := h.Core.Snapshot()
	skipDelay, err := r.skipsShutdownDelay(snapshot, snapshot.AllocsByJob(r.namespace, r.arg))
	if err != nil {
		return writeResult{}, err
	}
	job := snapshot.Job(r.namespace, r.arg)
	if job == nil {
		index := max(snapshot.Index(), 1)
		return writeResult{api.JobDeregisterResponse{Meta: api.Meta{Index: index, KnownLeader: true}}, index}, nil
	}
	now := time.Now()
	command := &state.DeregisterJob{At: now.UnixNano(), RequestID: r.requestID(), Namespace: job.Namespace, ID: job.ID, Purge: purge}
	if asOf > 0 {
		if err := state.ChangedSince(job, asOf); err != nil {
			return writeResult{}, err
		}
		if c, ok := h.Core.(interface{ CheckSupported(state.Kind) error }); !ok || c.CheckSupported(state.KindDeregisterExact) == nil {
			command.JobModifyIndex = asOf
		} // otherwise the job can still change between this check and the commit
	}
	if !job.IsTemplate() {
		eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobDeregister, now)
		if err := setEvalPriority(&eval, priority); err != nil {
			return writeResult{}, err
		}
		command.Eval = &eval
	}
	result, err := h.applyStop(r, command, skipDelay)
	if err != nil {
		return writeResult{}, err
	}
	return deregisterResult(result), nil
}

func deregisterResult(result state.Result) writeResult {
	response := api.JobDeregisterResponse{EvalID: result.EvalID, JobModifyIndex: result.JobModifyIndex,
		Meta: api.Meta{Index: result.Index, KnownLeader: true}}
	if !result.EvalID.IsZero() {
		response.EvalCreateIndex = result.Index
	}
	return writeResult{response, result.Index}
}

// validateJob returns a job's problems. An invalid job is still a successful response.
func (h *apiHandler) validateJob(r *request) (any, error) {
	var req api.JobValidateRequest
	if err := r.decodeUpTo(maxRegistration, "job", &req); err != nil {
		return nil, err
	}
	job, err := decodeJob(req.Job)
	var problems cluster.Problems
	var taskProblems TaskProblems
	response := api.JobValidateResponse{DriverConfigValidated: true}
	if err != nil && !errors.As(err, &problems) {
		return nil, err
	}
	if job != nil {
		if err := r.resolveJobScope(job, "", ""); err != nil {
			return nil, err
		}
		sn := h.Core.Snapshot()
		applyDefaultPool(sn, job, req.Job)
		problems = append(problems, job.Validate()...)
		taskProblems = h.checkTasks(sn, job)
		problems = append(problems, taskProblems.Wrong...)
		if ns := sn.Namespace(job.Namespace); ns == nil {
			problems = append(problems, cluster.Problem{Text: fmt.Sprintf("job %q is in nonexistent namespace %q", job.ID, job.Namespace)})
		} else if err := cmp.Or(ns.Allows(job), checkUnlimitedMemory(sn, job)); err != nil {
			problems = append(problems, cluster.Problem{Text: err.Error()})
		}
		response.FeatureChecked = job.GatedFeature() != ""
		if err := h.checkGatedFeature(job); err != nil {
			response.FeatureError = err.Error()
			problems = append(problems, cluster.Problem{Text: err.Error()})
		}
	}
	for _, problem := range problems {
		response.ValidationErrors = append(response.ValidationErrors, problem.String())
	}
	if len(problems) > 0 {
		response.Error = problems.Error()
	} else {
		missing, _ := job.CheckSupported()
		missing = append(missing, taskProblems.Later...)
		response.Refused = len(missing)
		response.Warnings = distinctProblems(cluster.Refusal(missing), job.Warnings(), taskProblems.Odd, cluster.UnknownFields(req.Job)).Lines()
	}
	return response, nil
}

// parseJob converts a job file to JSON, with defaults if Canonicalize is set. It does not validate
// the job.
func parseJob(r *request) (any, error) {
	var req api.JobParseRequest
	if err := r.decodeUpTo(maxRegistration, "job", &req); err != nil {
		return nil, err
	}
	if req.JobHCL == "" {
		return nil, cluster.Errorf(cluster.CodeInvalid, "Job spec is empty")
	}
	config := jobspec.Config{File: jobspec.File{Name: "input.hcl", Text: []byte(req.JobHCL)}, Lenient: true}
	if req.Variables != "" {
		config.VariableFiles = []jobspec.File{{Name: "input.vars", Text: []byte(req.Variables)}}
	}
	written, err := jobspec.ParseRaw(config)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeOf(err), "Failed to parse job: %w", err)
	}
	if !req.Canonicalize {
		return written, nil
	}
	job, err := cluster.DecodeDraft(written)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeOf(err), "Failed to parse job: %w", err)
	}
	return job, nil
}
