package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes by which people steer a deployment.
var (
	DeployPromote = Route{Method: "PUT", Path: "/v1/deployment/promote/{deployment}", Needs: SubmitJob, Kind: Write}
	DeployFail    = Route{Method: "PUT", Path: "/v1/deployment/fail/{deployment}", Needs: SubmitJob, Kind: Write}
	DeployPause   = Route{Method: "PUT", Path: "/v1/deployment/pause/{deployment}", Needs: SubmitJob, Kind: Write}
	DeployUnblock = Route{Method: "PUT", Path: "/v1/deployment/unblock/{deployment}", Needs: SubmitJob, Kind: Write}
	DeployHealth  = Route{Method: "PUT", Path: "/v1/deployment/allocation-health/{deployment}", Needs: SubmitJob, Kind: Write}
)

func deployRoutes() []Route {
	return []Route{DeployPromote, DeployFail, DeployPause, DeployUnblock, DeployHealth}
}

// DeploymentPromoteRequest accepts the canaries of groups.
type DeploymentPromoteRequest struct {
	DeploymentID string
	All          bool     // of all groups that have some
	Groups       []string // else of these
}

// DeploymentPauseRequest has a deployment wait, or go on.
type DeploymentPauseRequest struct {
	DeploymentID string
	Pause        bool
}

// DeploymentHealthRequest says of instances of a deployment whether they are healthy.
type DeploymentHealthRequest struct {
	DeploymentID           string
	HealthyAllocationIDs   []cluster.ID
	UnhealthyAllocationIDs []cluster.ID
}

// DeploymentUpdateResponse tells what came of steering a deployment.
type DeploymentUpdateResponse struct {
	EvalID                cluster.ID // zero: there is nothing to plan
	EvalCreateIndex       uint64
	DeploymentModifyIndex uint64
	RevertedJobVersion    *uint64 // to which the job goes back by itself; nil: it stays
	Meta
}

// PromoteDeployment accepts the canaries of the groups, of all that have some if none is named.
func (c *Client) PromoteDeployment(ctx context.Context, id cluster.ID, groups []string, q Query) (*DeploymentUpdateResponse, error) {
	return c.updateDeployment(ctx, DeployPromote, id, q, DeploymentPromoteRequest{DeploymentID: id.String(), All: len(groups) == 0, Groups: groups})
}

// FailDeployment ends a deployment as failed.
func (c *Client) FailDeployment(ctx context.Context, id cluster.ID, q Query) (*DeploymentUpdateResponse, error) {
	return c.updateDeployment(ctx, DeployFail, id, q, struct{ DeploymentID string }{id.String()})
}

// PauseDeployment has a deployment begin no new step or, without pause, go on.
func (c *Client) PauseDeployment(ctx context.Context, id cluster.ID, pause bool, q Query) (*DeploymentUpdateResponse, error) {
	return c.updateDeployment(ctx, DeployPause, id, q, DeploymentPauseRequest{DeploymentID: id.String(), Pause: pause})
}

// UnblockDeployment is for clusters of several regions.
func (c *Client) UnblockDeployment(ctx context.Context, id cluster.ID, q Query) (*DeploymentUpdateResponse, error) {
	return c.updateDeployment(ctx, DeployUnblock, id, q, struct{ DeploymentID string }{id.String()})
}

// SetDeploymentHealth says of instances of a deployment whether they are healthy.
func (c *Client) SetDeploymentHealth(ctx context.Context, id cluster.ID, healthy, unhealthy []cluster.ID, q Query) (*DeploymentUpdateResponse, error) {
	return c.updateDeployment(ctx, DeployHealth, id, q, DeploymentHealthRequest{DeploymentID: id.String(), HealthyAllocationIDs: healthy, UnhealthyAllocationIDs: unhealthy})
}

func (c *Client) updateDeployment(ctx context.Context, route Route, id cluster.ID, q Query, body any) (*DeploymentUpdateResponse, error) {
	var out DeploymentUpdateResponse
	_, err := c.Put(ctx, route.URL(id.String()), q, body, &out)
	return &out, err
}
