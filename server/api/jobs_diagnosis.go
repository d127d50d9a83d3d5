package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes of job diagnosis.
var (
	// JobWhyRead returns a job's cluster.Diagnosis.
	JobWhyRead = Route{Method: "GET", Path: "/v1/job/{job}/why", Needs: ReadJob}
	// JobsConditions lists the JobCondition of each job.
	JobsConditions = Route{Method: "GET", Path: "/v1/jobs/why", Needs: ReadJob}
)

// JobCondition is a job with the summary of its cluster.Diagnosis.
type JobCondition struct {
	ID, Namespace, Name, ParentID string
	Type, Status                  string
	Version                       uint64
	SubmitTime                    int64 // unix nanoseconds
	Stop, Periodic, Parameterized bool
	Condition                     cluster.Condition
	Code                          cluster.CauseCode
	Text                          string
	Since                         int64  // unix nanoseconds; 0 if unknown
	Wanted, Running               int    // allocations
	Project                       string `json:",omitempty"`
	DisplayName                   string `json:",omitempty"` // such as shop/web; "" outside a project
}

// JobConditions lists the condition of each job.
func (c *Client) JobConditions(ctx context.Context, q Query) ([]JobCondition, Meta, error) {
	return read[[]JobCondition](ctx, c, JobsConditions.Path, q)
}

// JobWhy returns a job's condition and its causes. It omits task logs and health check output,
// which only nodes have.
func (c *Client) JobWhy(ctx context.Context, id string, q Query) (*cluster.Diagnosis, Meta, error) {
	return read[*cluster.Diagnosis](ctx, c, JobWhyRead.URL(id), q)
}
