package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes of how jobs are.
var (
	// JobWhyRead is how a job is, and why: a cluster.Diagnosis.
	JobWhyRead = Route{Method: "GET", Path: "/v1/job/{job}/why", Needs: ReadJob}
	// JobsConditions is how each job is, in short: JobConditions.
	JobsConditions = Route{Method: "GET", Path: "/v1/jobs/why", Needs: ReadJob}
)

// JobCondition is a job in a list of how the jobs are: what cluster.Diagnosis says first.
type JobCondition struct {
	ID, Namespace, Name, ParentID string
	Type, Status                  string
	Version                       uint64
	SubmitTime                    int64 // unix nanoseconds
	Stop, Periodic, Parameterized bool
	Condition                     cluster.Condition
	Code                          cluster.CauseCode
	Text                          string
	Since                         int64 // unix nanoseconds; 0: nobody knows
	Wanted, Running               int   // instances
}

// JobConditions lists how the jobs are.
func (c *Client) JobConditions(ctx context.Context, q Query) ([]JobCondition, Meta, error) {
	return read[[]JobCondition](ctx, c, JobsConditions.Path, q)
}

// JobWhy says how a job is, and why. What tasks wrote and checks were answered only their nodes know: it is not in it.
func (c *Client) JobWhy(ctx context.Context, id string, q Query) (*cluster.Diagnosis, Meta, error) {
	return read[*cluster.Diagnosis](ctx, c, JobWhyRead.URL(id), q)
}
