package api

import (
	"context"
	"encoding/json"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// The routes of jobs.
var (
	JobsList         = Route{Method: "GET", Path: "/v1/jobs", Needs: ListJobs}
	JobsRegister     = Route{Method: "PUT", Path: "/v1/jobs", Needs: SubmitJob, Kind: Write}
	JobsParse        = Route{Method: "PUT", Path: "/v1/jobs/parse", Needs: ParseJob, Kind: Local}
	JobValidate      = Route{Method: "PUT", Path: "/v1/validate/job", Needs: ReadJob, Kind: Local}
	JobRead          = Route{Method: "GET", Path: "/v1/job/{job}", Needs: ReadJob}
	JobRegister      = Route{Method: "PUT", Path: "/v1/job/{job}", Needs: SubmitJob, Kind: Write}
	JobPlan          = Route{Method: "PUT", Path: "/v1/job/{job}/plan", Needs: SubmitJob, Kind: Write}
	JobDeregister    = Route{Method: "DELETE", Path: "/v1/job/{job}", Needs: SubmitJob, Kind: Write}
	JobVersionsList  = Route{Method: "GET", Path: "/v1/job/{job}/versions", Needs: ReadJob}
	JobAllocsList    = Route{Method: "GET", Path: "/v1/job/{job}/allocations", Needs: ReadJob}
	JobEvalsList     = Route{Method: "GET", Path: "/v1/job/{job}/evaluations", Needs: ReadJob}
	JobDeploysList   = Route{Method: "GET", Path: "/v1/job/{job}/deployments", Needs: ReadJob}
	JobLatestDeploy  = Route{Method: "GET", Path: "/v1/job/{job}/deployment", Needs: ReadJob}
	JobSummaryRead   = Route{Method: "GET", Path: "/v1/job/{job}/summary", Needs: ReadJob}
	JobServicesList  = Route{Method: "GET", Path: "/v1/job/{job}/services", Needs: ReadJob}
	JobSubmissionGet = Route{Method: "GET", Path: "/v1/job/{job}/submission", Needs: ReadJob}
	JobEvaluate      = Route{Method: "PUT", Path: "/v1/job/{job}/evaluate", Needs: SubmitJob, Kind: Write}
)

func jobRoutes() []Route {
	return []Route{
		JobsList, JobsRegister, JobsParse, JobValidate, JobRead, JobRegister, JobPlan, JobDeregister, JobVersionsList, JobAllocsList,
		JobEvalsList, JobDeploysList, JobLatestDeploy, JobSummaryRead, JobServicesList, JobSubmissionGet, JobEvaluate,
		JobWhyRead, JobsConditions, JobsMoves, JobRebalance, JobStatusesList, JobStatusesSelect, JobFeaturesRead,
	}
}

// JobListStub is a job in a list.
type JobListStub struct {
	ID                string
	ParentID          string
	Name              string
	Namespace         string
	Datacenters       []string
	NodePool          string
	Multiregion       *struct{} // always nil
	Type              string
	Priority          int
	Periodic          bool
	ParameterizedJob  bool
	Stop              bool
	Status            string
	StatusDescription string
	JobSummary        *cluster.JobSummary
	CreateIndex       uint64
	ModifyIndex       uint64
	JobModifyIndex    uint64
	SubmitTime        int64
	Meta              map[string]string `json:",omitempty"` // with ?meta=true
}

// JobRegisterRequest submits a job. An unchanged job still gets an evaluation.
type JobRegisterRequest struct {
	Job        json.RawMessage // a cluster.Job; omitted fields get defaults
	Submission *JobSubmission  `json:",omitempty"`
	// fail unless JobModifyIndex matches; 0 means that the job must not exist
	EnforceIndex      bool   `json:",omitempty"`
	JobModifyIndex    uint64 `json:",omitempty"`
	PreserveCounts    bool   `json:",omitempty"` // existing groups keep their counts
	ResetCounts       bool   `json:",omitempty"` // use the job's counts even for autoscaled groups
	PreserveResources bool   `json:",omitempty"` // existing tasks keep their resources
	EvalPriority      int    `json:",omitempty"` // 1..100; 0 is the job's
	Namespace         string `json:",omitempty"`
	Region            string `json:",omitempty"`
}

// JobSubmission is the source of a job.
type JobSubmission struct {
	Source         string
	Format         string // hcl2 or json
	VariableFlags  map[string]string
	Variables      string // of variable files
	Namespace      string
	JobID          string
	Version        uint64
	JobModifyIndex uint64
}

// JobRegisterResponse names the evaluation that schedules the job.
type JobRegisterResponse struct {
	EvalID          cluster.ID
	EvalCreateIndex uint64
	JobModifyIndex  uint64
	Warnings        string // "" for none, else one per line
	Meta
}

// JobDeregisterResponse names the evaluation that stops the job. EvalID is zero if the job did not
// exist.
type JobDeregisterResponse struct {
	EvalID          cluster.ID
	EvalCreateIndex uint64
	JobModifyIndex  uint64
	VolumeEvalID    cluster.ID
	VolumeEvalIndex uint64
	Meta
}

// JobValidateRequest asks whether a job would be accepted.
type JobValidateRequest struct{ Job json.RawMessage }

// JobValidateResponse lists a job's problems. ValidationErrors is nil for a valid job.
type JobValidateResponse struct {
	DriverConfigValidated bool
	ValidationErrors      []string
	Error                 string
	Warnings              string
	Refused               int `json:",omitempty"` // the number of leading warnings that would fail a registration
	// FeatureChecked is set if the job has a setting that older servers lack, and this server knows it.
	FeatureChecked bool `json:",omitempty"`
	// FeatureError is the validation error that names a server which lacks the setting, or "".
	FeatureError string `json:",omitempty"`
}

// JobParseRequest converts a job file to JSON.
type JobParseRequest struct {
	JobHCL       string
	Variables    string // of a variable file
	Canonicalize bool
}

// JobVersions lists the stored versions of a job, newest first.
type JobVersions struct {
	Versions []*cluster.Job
	// Diffs compares each version with its predecessor, so it has one element fewer than Versions.
	// With a base version, it compares that with each version. It is nil unless requested.
	Diffs []*cluster.JobDiff
	// Obstacles has, by version number, why a revert would be refused. It is set only with Diffs.
	Obstacles map[uint64]string `json:",omitempty"`
	Meta
}

// RegisterOptions are the optional settings of RegisterJob.
type RegisterOptions struct {
	Submission        *JobSubmission
	CheckIndex        *uint64 // the required JobModifyIndex; 0 means that the job must not exist
	PreserveCounts    bool
	ResetCounts       bool
	PreserveResources bool
	EvalPriority      int
	// RequestID makes a retry safe: for ten minutes, an identical call with this ID returns the first result.
	RequestID string
}

// Jobs lists jobs.
func (c *Client) Jobs(ctx context.Context, q Query) ([]JobListStub, Meta, error) {
	return read[[]JobListStub](ctx, c, JobsList.Path, q)
}

// Job reads a job.
func (c *Client) Job(ctx context.Context, id string, q Query) (*cluster.Job, Meta, error) {
	return read[*cluster.Job](ctx, c, JobRead.URL(id), q)
}

// JobPorts returns the ports of a job's live allocations and their exposure. Servers of the first
// release return none.
func (c *Client) JobPorts(ctx context.Context, id string, q Query) ([]PlanPort, error) {
	out, _, err := read[struct{ Ports []PlanPort }](ctx, c, JobRead.URL(id), q.WithPorts())
	return out.Ports, err
}

// WithPorts makes JobRead include the job's ports.
func (q Query) WithPorts() Query { return q.with("ports", "true") }

// JobWithPorts is the response of JobRead with Query.WithPorts.
type JobWithPorts struct {
	*cluster.Job
	Ports []PlanPort
}

// RegisterJob submits a job in its own namespace.
func (c *Client) RegisterJob(ctx context.Context, job *cluster.Job, o RegisterOptions) (*JobRegisterResponse, error) {
	if err := c.checkGatedFeature(ctx, job); err != nil {
		return nil, err
	}
	text, err := json.Marshal(job)
	if err != nil {
		return nil, err
	}
	req := JobRegisterRequest{Job: text, Submission: o.Submission, PreserveCounts: o.PreserveCounts, ResetCounts: o.ResetCounts, PreserveResources: o.PreserveResources, EvalPriority: o.EvalPriority}
	if o.CheckIndex != nil {
		req.EnforceIndex, req.JobModifyIndex = true, *o.CheckIndex
	}
	return put[JobRegisterResponse](ctx, c, JobsRegister.Path, Query{Namespace: job.Namespace, requestID: o.RequestID}, req)
}

// DeregisterJob stops a job. With purge, it is removed once it has stopped.
func (c *Client) DeregisterJob(ctx context.Context, id string, purge bool, q Query) (*JobDeregisterResponse, error) {
	var out JobDeregisterResponse
	_, err := c.Delete(ctx, JobDeregister.URL(id), q.with("purge", strconv.FormatBool(purge)), &out)
	return &out, err
}

// PurgeJob stops and removes a job if its JobModifyIndex equals index. Otherwise it fails with
// CodeConflict.
func (c *Client) PurgeJob(ctx context.Context, id string, index uint64, q Query) (*JobDeregisterResponse, error) {
	return c.DeregisterJob(ctx, id, true, q.with("job_modify_index", strconv.FormatUint(index, 10)))
}

// ValidateJob checks whether a job would be accepted. Validation errors are in the response, not in
// the error.
func (c *Client) ValidateJob(ctx context.Context, job *cluster.Job) (*JobValidateResponse, error) {
	text, err := json.Marshal(job)
	if err != nil {
		return nil, err
	}
	return put[JobValidateResponse](ctx, c, JobValidate.Path, Query{Namespace: job.Namespace}, JobValidateRequest{Job: text})
}

// ParseJob parses a job file on the server, where functions that read files are not available.
func (c *Client) ParseJob(ctx context.Context, req JobParseRequest) (*cluster.Job, error) {
	return put[cluster.Job](ctx, c, JobsParse.Path, Query{}, req)
}

// JobDiffs returns a job's versions, newest first, with the diff of each from its predecessor, or
// from against if that is not nil.
func (c *Client) JobDiffs(ctx context.Context, id string, against *cluster.Job, q Query) (JobVersions, error) {
	q = q.with("diffs", "true")
	if against != nil {
		q = q.with("diff_version", strconv.FormatUint(against.Version, 10))
	}
	out, _, err := read[JobVersions](ctx, c, JobVersionsList.URL(id), q)
	return out, err
}

// JobVersions lists the known versions of a job, newest first.
func (c *Client) JobVersions(ctx context.Context, id string, q Query) ([]*cluster.Job, Meta, error) {
	out, meta, err := read[JobVersions](ctx, c, JobVersionsList.URL(id), q)
	return out.Versions, meta, err
}

// JobAllocations lists a job's allocations. With all, it includes those of an earlier job with the
// same ID.
func (c *Client) JobAllocations(ctx context.Context, id string, all bool, q Query) ([]AllocListStub, Meta, error) {
	return read[[]AllocListStub](ctx, c, JobAllocsList.URL(id), q.with("all", strconv.FormatBool(all)))
}

// JobEvaluations lists the evaluations of a job, newest first.
func (c *Client) JobEvaluations(ctx context.Context, id string, q Query) ([]*cluster.Evaluation, Meta, error) {
	return read[[]*cluster.Evaluation](ctx, c, JobEvalsList.URL(id), q)
}

// JobDeployments lists the deployments of a job, newest first.
func (c *Client) JobDeployments(ctx context.Context, id string, q Query) ([]*cluster.Deployment, Meta, error) {
	return read[[]*cluster.Deployment](ctx, c, JobDeploysList.URL(id), q)
}

// JobDeployment returns a job's latest deployment, or nil.
func (c *Client) JobDeployment(ctx context.Context, id string, q Query) (*cluster.Deployment, Meta, error) {
	return read[*cluster.Deployment](ctx, c, JobLatestDeploy.URL(id), q)
}

// JobSummary returns a job's allocation counts.
func (c *Client) JobSummary(ctx context.Context, id string, q Query) (*cluster.JobSummary, Meta, error) {
	return read[*cluster.JobSummary](ctx, c, JobSummaryRead.URL(id), q)
}

// JobServices lists a job's service registrations.
func (c *Client) JobServices(ctx context.Context, id string, q Query) ([]cluster.ServiceRegistration, Meta, error) {
	return read[[]cluster.ServiceRegistration](ctx, c, JobServicesList.URL(id), q)
}

// JobSubmission returns the source of a job version.
func (c *Client) JobSubmission(ctx context.Context, id string, version uint64, q Query) (*JobSubmission, Meta, error) {
	return read[*JobSubmission](ctx, c, JobSubmissionGet.URL(id), q.with("version", strconv.FormatUint(version, 10)))
}
