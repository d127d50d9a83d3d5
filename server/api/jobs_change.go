package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes that revert, tag and scale a job.
var (
	JobRevert     = Route{Method: "PUT", Path: "/v1/job/{job}/revert", Needs: SubmitJob, Kind: Write}
	JobStable     = Route{Method: "PUT", Path: "/v1/job/{job}/stable", Needs: SubmitJob, Kind: Write}
	JobTag        = Route{Method: "PUT", Path: "/v1/job/{job}/versions/{tag}/tag", Needs: SubmitJob, Kind: Write}
	JobUntag      = Route{Method: "DELETE", Path: "/v1/job/{job}/versions/{tag}/tag", Needs: SubmitJob, Kind: Write}
	JobScale      = Route{Method: "PUT", Path: "/v1/job/{job}/scale", Needs: ScaleJob, Kind: Write}
	JobScaleState = Route{Method: "GET", Path: "/v1/job/{job}/scale", Needs: ReadJobScaling}
)

func jobChangeRoutes() []Route {
	return []Route{JobRevert, JobStable, JobTag, JobUntag, JobScale, JobScaleState}
}

// JobRevertRequest reverts a job to an older version.
type JobRevertRequest struct {
	JobID               string
	JobVersion          uint64
	EnforcePriorVersion *uint64 `json:",omitempty"` // fail unless this is the current version
}

// JobStableRequest sets whether a job version is stable.
type JobStableRequest struct {
	JobID      string
	JobVersion uint64
	Stable     bool
}

// IndexResponse is the response of a write that returns only its index.
type IndexResponse struct{ Meta }

// JobTagRequest tags a job version. The tag's name is in the path.
type JobTagRequest struct {
	Version     uint64
	Latest      bool   `json:",omitempty"` // tag the newest version and ignore Version
	Description string `json:",omitempty"`
}

// JobTagResponse is a version's tag.
type JobTagResponse struct {
	cluster.JobVersionTag
	Meta
}

// JobScaleRequest sets a group's count, or only records a scaling event.
type JobScaleRequest struct {
	Count          *int64            // nil only records the event
	Target         map[string]string // "Group", and optionally "Job" and "Namespace"
	Message        string
	Error          bool           // the event reports a failure; Count must be nil
	Meta           map[string]any `json:",omitempty"`
	PolicyOverride bool           `json:",omitempty"` // accepted and ignored
	JobModifyIndex uint64         `json:",omitempty"` // the required index; 0 means any
}

// JobScaling is the scaling status of a job's groups.
type JobScaling struct {
	JobID          string
	Namespace      string
	JobCreateIndex uint64
	JobModifyIndex uint64
	JobStopped     bool
	TaskGroups     map[string]GroupScaling
}

// GroupScaling has a group's allocation counts and scaling events.
type GroupScaling struct {
	Desired   int
	Placed    int
	Running   int
	Healthy   int
	Unhealthy int
	Events    []cluster.ScalingEvent // the newest first
}

// JobEvaluateRequest creates an evaluation for a job.
type JobEvaluateRequest struct {
	JobID       string
	EvalOptions struct{ ForceReschedule bool }
}

// RevertJob registers an older version of a job as its newest.
func (c *Client) RevertJob(ctx context.Context, req JobRevertRequest, q Query) (*JobRegisterResponse, error) {
	return put[JobRegisterResponse](ctx, c, JobRevert.URL(req.JobID), q, req)
}

// MarkStable sets whether a job version is stable.
func (c *Client) MarkStable(ctx context.Context, req JobStableRequest, q Query) error {
	return c.write(ctx, JobStable.URL(req.JobID), q, req)
}

// TagJob tags a job version, which exempts it from garbage collection.
func (c *Client) TagJob(ctx context.Context, id, name string, req JobTagRequest, q Query) (*JobTagResponse, error) {
	return put[JobTagResponse](ctx, c, JobTag.URL(id, name), q, req)
}

// UntagJob removes a version tag.
func (c *Client) UntagJob(ctx context.Context, id, name string, q Query) error {
	return c.remove(ctx, JobUntag.URL(id, name), q)
}

// ScaleJob changes a group's count.
func (c *Client) ScaleJob(ctx context.Context, id string, req JobScaleRequest, q Query) (*JobRegisterResponse, error) {
	return put[JobRegisterResponse](ctx, c, JobScale.URL(id), q, req)
}

// JobScaling returns the scaling status of a job's groups.
func (c *Client) JobScaling(ctx context.Context, id string, q Query) (*JobScaling, Meta, error) {
	return read[*JobScaling](ctx, c, JobScaleState.URL(id), q)
}

// EvaluateJob creates an evaluation for a job. With force, failed allocations are replaced
// regardless of their reschedule policy.
func (c *Client) EvaluateJob(ctx context.Context, id string, force bool, q Query) (*JobRegisterResponse, error) {
	req := JobEvaluateRequest{JobID: id}
	req.EvalOptions.ForceReschedule = force
	return put[JobRegisterResponse](ctx, c, JobEvaluate.URL(id), q, req)
}
