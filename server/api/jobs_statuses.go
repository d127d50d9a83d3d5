// This file implements the types and client of job statuses.

package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes of job statuses. Both are reads, and accept a JobStatusesRequest as their body.
var (
	JobStatusesList   = Route{Method: "GET", Path: "/v1/jobs/statuses", Needs: ReadJob}
	JobStatusesSelect = Route{Method: "PUT", Path: "/v1/jobs/statuses", Needs: ReadJob}
)

// JobStatusesRequest selects jobs, regardless of the request's namespace.
type JobStatusesRequest struct {
	Jobs            []cluster.JobKey // an empty namespace is the default one
	IncludeChildren bool             // also return launches of periodic and parameterized jobs
}

// JobStatus is a job with the state of its allocations and its latest deployment.
type JobStatus struct {
	ID               string
	Namespace        string
	Name             string
	Type             string
	NodePool         string
	Datacenters      []string
	Priority         int
	Version          uint64
	SubmitTime       int64
	ModifyIndex      uint64
	Allocs           []JobStatusAlloc
	GroupCountSum    int      // the sum of the groups' counts
	ChildStatuses    []string // nil unless the job is periodic or parameterized
	ParentID         string
	LatestDeployment *JobStatusDeployment
	Stop             bool
	IsPack           bool // nomad-pack deployed the job
	Status           string
}

// JobStatusAlloc is an allocation in a JobStatus.
type JobStatusAlloc struct {
	ID               cluster.ID
	Group            string
	ClientStatus     cluster.ClientStatus
	NodeID           cluster.ID
	DeploymentStatus struct {
		Canary  bool
		Healthy *bool // nil while unknown
	}
	JobVersion     uint64
	FollowupEvalID cluster.ID
	HasPausedTask  bool // always false: nodes do not report it
}

// JobStatusDeployment is the deployment in a JobStatus.
type JobStatusDeployment struct {
	ID                cluster.ID
	IsActive          bool
	JobVersion        uint64
	Status            string
	StatusDescription string
	AllAutoPromote    bool // it is running, and all groups with canaries promote them automatically
	RequiresPromotion bool
}

// JobStatuses lists the statuses of jobs, most recently changed first.
func (c *Client) JobStatuses(ctx context.Context, q Query) ([]JobStatus, Meta, error) {
	return read[[]JobStatus](ctx, c, JobStatusesList.Path, q)
}
