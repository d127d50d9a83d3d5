package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes that update a deployment.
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

// DeploymentPromoteRequest promotes canaries.
type DeploymentPromoteRequest struct {
	DeploymentID string
	All          bool     // of all groups that have canaries
	Groups       []string // or of these groups
}

// DeploymentPauseRequest pauses or resumes a deployment.
type DeploymentPauseRequest struct {
	DeploymentID string
	Pause        bool
}

// DeploymentHealthRequest sets the health of a deployment's allocations.
type DeploymentHealthRequest struct {
	DeploymentID           string
	HealthyAllocationIDs   []cluster.ID
	UnhealthyAllocationIDs []cluster.ID
}

// DeploymentUpdateResponse is the result of a deployment update.
type DeploymentUpdateResponse struct {
	EvalID                cluster.ID // zero if there is nothing to schedule
	EvalCreateIndex       uint64
	DeploymentModifyIndex uint64
	RevertedJobVersion    *uint64 // the target of the automatic rollback, or nil
	Meta
}

// PromoteDeployment promotes the canaries of the groups, or of all groups if none is named.
func (c *Client) PromoteDeployment(ctx context.Context, id cluster.ID, groups []string, q Query) (*DeploymentUpdateResponse, error) {
	return c.updateDeployment(ctx, DeployPromote, id, q, DeploymentPromoteRequest{DeploymentID: id.String(), All: len(groups) == 0, Groups: groups})
}

// FailDeployment marks a deployment as failed.
func (c *Client) FailDeployment(ctx context.Context, id cluster.ID, q Query) (*DeploymentUpdateResponse, error) {
	return c.updateDeployment(ctx, DeployFail, id, q, struct{ DeploymentID string }{id.String()})
}

// PauseDeployment pauses a deployment, or resumes it if pause is false.
func (c *Client) PauseDeployment(ctx context.Context, id cluster.ID, pause bool, q Query) (*DeploymentUpdateResponse, error) {
	return c.updateDeployment(ctx, DeployPause, id, q, DeploymentPauseRequest{DeploymentID: id.String(), Pause: pause})
}

// UnblockDeployment unblocks a multi-region deployment. Servers always reject it.
func (c *Client) UnblockDeployment(ctx context.Context, id cluster.ID, q Query) (*DeploymentUpdateResponse, error) {
	return c.updateDeployment(ctx, DeployUnblock, id, q, struct{ DeploymentID string }{id.String()})
}

// SetDeploymentHealth sets the health of a deployment's allocations.
func (c *Client) SetDeploymentHealth(ctx context.Context, id cluster.ID, healthy, unhealthy []cluster.ID, q Query) (*DeploymentUpdateResponse, error) {
	return c.updateDeployment(ctx, DeployHealth, id, q, DeploymentHealthRequest{DeploymentID: id.String(), HealthyAllocationIDs: healthy, UnhealthyAllocationIDs: unhealthy})
}

func (c *Client) updateDeployment(ctx context.Context, route Route, id cluster.ID, q Query, body any) (*DeploymentUpdateResponse, error) {
	return put[DeploymentUpdateResponse](ctx, c, route.URL(id.String()), q, body)
}
