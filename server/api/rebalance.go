package api

import (
	"context"
	"maps"

	"github.com/cluster/cluster/cluster"
)

// The routes that rebalance allocations across nodes.
var (
	// JobsMoves lists the moves of a rebalance, for all jobs or those in the repeatable ?job=
	// parameter.
	JobsMoves = Route{Method: "GET", Path: "/v1/jobs/rebalance", Needs: ReadJob}
	// JobRebalance starts rebalancing a job. The leader continues it in the background.
	JobRebalance = Route{Method: "PUT", Path: "/v1/job/{job}/rebalance", Needs: SubmitJob, Kind: Write}
)

// Rebalancing lists the planned moves in order, and the groups that are skipped.
type Rebalancing struct {
	Moves []cluster.Move
	Stays []cluster.RebalanceSkip
}

// Moves lists the moves of a rebalance for the jobs, or for all jobs if none is named.
func (c *Client) Moves(ctx context.Context, jobs []string, q Query) (*Rebalancing, error) {
	if len(jobs) > 0 {
		params := map[string][]string{"job": jobs}
		maps.Copy(params, q.Params)
		q.Params = params
	}
	out, _, err := read[*Rebalancing](ctx, c, JobsMoves.Path, q)
	return out, err
}

// RebalanceJob starts rebalancing a job, and returns its first evaluation.
func (c *Client) RebalanceJob(ctx context.Context, id string, q Query) (*JobRegisterResponse, error) {
	return put[JobRegisterResponse](ctx, c, JobRebalance.URL(id), q, nil)
}
