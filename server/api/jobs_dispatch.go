package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes that launch a job.
var (
	JobDispatch        = Route{Method: "PUT", Path: "/v1/job/{job}/dispatch", Needs: DispatchJob, Kind: Write}
	JobDispatchPayload = Route{Method: "PUT", Path: "/v1/job/{job}/dispatch/payload", Needs: DispatchJob, Kind: Write}
	JobPeriodicForce   = Route{Method: "PUT", Path: "/v1/job/{job}/periodic/force", Needs: SubmitJob, Kind: Write}
)

func dispatchRoutes() []Route {
	return []Route{JobDispatch, JobDispatchPayload, JobPeriodicForce}
}

// JobDispatchRequest dispatches a parameterized job.
type JobDispatchRequest struct {
	JobID            string            `json:",omitempty"` // optional; must match the path
	Payload          []byte            `json:",omitempty"` // base64, at most cluster.MaxPayload bytes
	Meta             map[string]string `json:",omitempty"`
	IdPrefixTemplate string            `json:",omitempty"` // precedes the time in the child job's ID
	Priority         int               `json:",omitempty"` // 1..100; 0 is the job's
}

// JobDispatchResponse names the child job. If an earlier dispatch had the same idempotency token,
// it names that job and EvalID is zero.
type JobDispatchResponse struct {
	DispatchedJobID string
	EvalID          cluster.ID
	EvalCreateIndex uint64
	JobCreateIndex  uint64
	Meta
}

// PeriodicForceResponse names the child job and its evaluation.
type PeriodicForceResponse struct {
	EvalID          cluster.ID
	EvalCreateIndex uint64
	LaunchedJobID   string
	Meta
}

// DispatchJob dispatches a parameterized job. Dispatches with the same non-empty token create only
// one child job.
func (c *Client) DispatchJob(ctx context.Context, id string, req JobDispatchRequest, token string, q Query) (*JobDispatchResponse, error) {
	if token != "" {
		q = q.with("idempotency_token", token)
	}
	return put[JobDispatchResponse](ctx, c, JobDispatch.URL(id), q, req)
}

// ForceJob launches a periodic job now.
func (c *Client) ForceJob(ctx context.Context, id string, q Query) (*PeriodicForceResponse, error) {
	return put[PeriodicForceResponse](ctx, c, JobPeriodicForce.URL(id), q, nil)
}
