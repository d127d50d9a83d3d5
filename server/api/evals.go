package api

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// The routes of evaluations and deployments.
var (
	EvalsList        = Route{Method: "GET", Path: "/v1/evaluations", Needs: ReadJob}
	EvalsDelete      = Route{Method: "DELETE", Path: "/v1/evaluations", Needs: Trust, Kind: Write, Global: true}
	EvalsCount       = Route{Method: "GET", Path: "/v1/evaluations/count", Needs: ReadJob}
	EvalRead         = Route{Method: "GET", Path: "/v1/evaluation/{eval}", Needs: ReadJob}
	EvalAllocsList   = Route{Method: "GET", Path: "/v1/evaluation/{eval}/allocations", Needs: ReadJob}
	DeploysList      = Route{Method: "GET", Path: "/v1/deployments", Needs: ReadJob}
	DeployRead       = Route{Method: "GET", Path: "/v1/deployment/{deployment}", Needs: ReadJob}
	DeployAllocsList = Route{Method: "GET", Path: "/v1/deployment/allocations/{deployment}", Needs: ReadJob}
)

func evalRoutes() []Route {
	return []Route{EvalsList, EvalsDelete, EvalsCount, EvalRead, EvalAllocsList, DeploysList, DeployRead, DeployAllocsList}
}

// CountResponse is the response of a count.
type CountResponse struct {
	Count int
	Meta
}

// EvalDeleteRequest selects the evaluations to delete, in all namespaces. Exactly one field is set.
type EvalDeleteRequest struct {
	EvalIDs []string // the request fails if one is unknown or still needed
	Filter  string   // evaluations that are still needed are skipped
}

// EvalDeleteResponse has the number of deleted evaluations.
type EvalDeleteResponse struct {
	Count int
	Index uint64
}

// EvaluationView is an evaluation with its related evaluations, for ?related=true.
type EvaluationView struct {
	*cluster.Evaluation
	RelatedEvals []*cluster.Evaluation
}

// MarshalJSON adds RelatedEvals to the evaluation's own encoding.
func (v EvaluationView) MarshalJSON() ([]byte, error) {
	text, err := json.Marshal(v.Evaluation)
	if err != nil || len(v.RelatedEvals) == 0 {
		return text, err
	}
	related, err := json.Marshal(v.RelatedEvals)
	if err != nil {
		return nil, err
	}
	return slices.Concat(text[:len(text)-1], []byte(`,"RelatedEvals":`), related, []byte("}")), nil
}

// DeploymentView is a cluster.Deployment with the extra fields that Nomad clients expect.
type DeploymentView struct {
	*cluster.Deployment
	IsMultiregion bool
	EvalPriority  int
}

// Evaluations lists evaluations.
func (c *Client) Evaluations(ctx context.Context, q Query) ([]*cluster.Evaluation, Meta, error) {
	return read[[]*cluster.Evaluation](ctx, c, EvalsList.Path, q)
}

// Evaluation reads an evaluation.
func (c *Client) Evaluation(ctx context.Context, id cluster.ID, q Query) (*cluster.Evaluation, Meta, error) {
	return read[*cluster.Evaluation](ctx, c, EvalRead.URL(id.String()), q)
}

// DeleteEvaluations deletes evaluations and returns their number. The evaluation broker must be
// paused; see SchedulerSettings.
func (c *Client) DeleteEvaluations(ctx context.Context, req EvalDeleteRequest) (int, error) {
	var out EvalDeleteResponse
	_, err := c.do(ctx, EvalsDelete.Method, EvalsDelete.Path, Query{}, req, &out)
	return out.Count, err
}

// EvaluationAllocations lists the allocations that an evaluation placed.
func (c *Client) EvaluationAllocations(ctx context.Context, id cluster.ID, q Query) ([]AllocListStub, Meta, error) {
	return read[[]AllocListStub](ctx, c, EvalAllocsList.URL(id.String()), q)
}

// Deployments lists deployments.
func (c *Client) Deployments(ctx context.Context, q Query) ([]*cluster.Deployment, Meta, error) {
	return read[[]*cluster.Deployment](ctx, c, DeploysList.Path, q)
}

// Deployment reads a deployment.
func (c *Client) Deployment(ctx context.Context, id cluster.ID, q Query) (*cluster.Deployment, Meta, error) {
	return read[*cluster.Deployment](ctx, c, DeployRead.URL(id.String()), q)
}

// DeploymentAllocations lists the allocations of a deployment.
func (c *Client) DeploymentAllocations(ctx context.Context, id cluster.ID, q Query) ([]AllocListStub, Meta, error) {
	return read[[]AllocListStub](ctx, c, DeployAllocsList.URL(id.String()), q)
}
