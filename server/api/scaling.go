package api

import (
	"context"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// The routes of scaling policies, which come from jobs' scaling blocks.
var (
	ScalingPoliciesList = Route{Method: "GET", Path: "/v1/scaling/policies", Needs: ReadJobScaling}
	ScalingPolicyRead   = Route{Method: "GET", Path: "/v1/scaling/policy/{policy}", Needs: ReadJobScaling}
	ScalingLooksList    = Route{Method: "GET", Path: "/v1/scaling/looks", Needs: ReadJobScaling}
)

// The routes of the autoscaling configuration.
var (
	AutoscalingRead  = Route{Method: "GET", Path: "/v1/operator/autoscaling", Needs: ReadAgent, Global: true}
	AutoscalingWrite = Route{Method: "PUT", Path: "/v1/operator/autoscaling", Needs: WriteOperator, Kind: Write, Global: true}
)

func scalingRoutes() []Route {
	return []Route{ScalingPoliciesList, ScalingPolicyRead, ScalingLooksList, AutoscalingRead, AutoscalingWrite}
}

// Autoscaling reads the autoscaling configuration.
func (c *Client) Autoscaling(ctx context.Context) (cluster.AutoscalingConfig, error) {
	config, _, err := read[cluster.AutoscalingConfig](ctx, c, AutoscalingRead.Path, Query{})
	return config, err
}

// PutAutoscaling writes the autoscaling configuration. It fails with CodeConflict if
// config.ModifyIndex is outdated.
func (c *Client) PutAutoscaling(ctx context.Context, config cluster.AutoscalingConfig) error {
	q := Query{Params: map[string][]string{"cas": {strconv.FormatUint(config.ModifyIndex, 10)}}}
	return c.write(ctx, AutoscalingWrite.Path, q, config)
}

// AutoscalerStatuses lists the autoscaler's latest status of each group, in one namespace or all ("*").
func (c *Client) AutoscalerStatuses(ctx context.Context, q Query) ([]cluster.AutoscalerStatus, error) {
	all, _, err := read[[]cluster.AutoscalerStatus](ctx, c, ScalingLooksList.Path, q)
	return all, err
}

// ScalingPolicyStub is a scaling policy in a list.
type ScalingPolicyStub struct {
	ID          cluster.ID // the same for all versions of the job
	Enabled     bool
	Type        string            // horizontal, vertical_cpu or vertical_mem
	Target      map[string]string // Namespace, Job, Group, and Task for a task's policy
	CreateIndex uint64            // of the job
	ModifyIndex uint64            // of the job's newest version
}

// ScalingPolicy is the scaling policy of a group or task.
type ScalingPolicy struct {
	ScalingPolicyStub
	Namespace string
	Policy    map[string]any // autoscaler-specific settings
	Min, Max  *int64         // nil means no limit
}
