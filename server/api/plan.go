// This file implements the types and client of job plan.

package api

import (
	"context"
	"encoding/json"
	"time"

	"github.com/cluster/cluster/cluster"
)

// JobPlanRequest requests a dry run of a job registration.
type JobPlanRequest struct {
	Job            json.RawMessage
	Diff           bool   // include the diff from the registered job
	PolicyOverride bool   `json:",omitempty"` // accepted and ignored
	Namespace      string `json:",omitempty"`
	Region         string `json:",omitempty"`
	// asks for JobPlanResponse.ColocatedOn instead of a plan
	Colocate *ColocationRequest `json:",omitempty"`
}

// JobPlanResponse describes what registering the job would do now.
type JobPlanResponse struct {
	Annotations    PlanAnnotations
	FailedTGAllocs map[string]cluster.AllocMetric // placement failures, by group
	// of the registered job, or 0; see JobRegisterRequest.EnforceIndex
	JobModifyIndex uint64
	// blocked and delayed evaluations; the IDs of new ones are meaningless
	CreatedEvals       []cluster.Evaluation
	Diff               *cluster.JobDiff // nil unless requested
	NextPeriodicLaunch time.Time        // zero if the job is not periodic
	Warnings           string           // one per line, including problems that would fail a registration
	// the number of leading warnings that would fail a registration
	Refused    int             `json:",omitempty"`
	Placements []PlanPlacement // at most MaxPlacements
	Ports      []PlanPort      // the ports that the job's groups use
	// the variables that tasks read, as far as they can be predicted
	Variables []VariableUse `json:",omitempty"`
	// Warnings as values, at most MaxPlanProblems; read them with AllProblems
	Problems cluster.Problems `json:",omitempty"`
	// the response to JobPlanRequest.Colocate; zero if no node fits
	ColocatedOn *cluster.ID `json:",omitempty"`
	// ColocatedSecondary is the node for the second replica, with Colocation.Replication.
	ColocatedSecondary cluster.ID `json:",omitzero"`
	Meta
}

// MaxPlanProblems is how many problems a JobPlanResponse lists.
const MaxPlanProblems = 100

// AllProblems returns the problems in a response from a server of any release. The first Refused of
// them would fail a registration.
func (r *JobPlanResponse) AllProblems() cluster.Problems {
	if len(r.Problems) > 0 {
		return r.Problems
	}
	return cluster.DecodeWarnings(r.Warnings)
}

// VariableUse is a variable that a task reads.
type VariableUse struct {
	Group, Task     string
	Namespace, Path string
	// the task waits for it to exist; if Refused, reported only to callers that may list it
	Missing bool `json:",omitempty"`
	Refused bool `json:",omitempty"` // the task may not read it
	// the task starts without it: its template has a fallback, or reads it only under a condition
	Optional bool     `json:",omitempty"`
	Items    []string `json:",omitempty"` // of a missing variable, the items that are known to be read
}

// MaxPlacements is how many placements a JobPlanResponse lists.
const MaxPlacements = 1000

// PlanAnnotations counts the planned changes of each group.
type PlanAnnotations struct {
	DesiredTGUpdates map[string]cluster.DesiredUpdates
	// PreemptedAllocs lists at most MaxPlacements of the allocations that would be evicted, and only
	// those that the caller may read. DesiredUpdates.Preemptions counts all of them.
	PreemptedAllocs []AllocListStub
}

// PlanPlacement is an allocation that would be placed. For a rolling update, only the first step is
// listed.
type PlanPlacement struct {
	Name       string // web.app[0]
	TaskGroup  string
	NodeID     cluster.ID
	NodeName   string
	Previous   cluster.ID // the allocation that it replaces, or zero
	JobVersion uint64
	Score      float64 // the node's score, at most 1
	// Beside means that it starts while the allocation that it replaces still runs.
	Beside bool `json:",omitempty"`
}

// PlanPort is a port that a group's allocations use on their nodes. A host port is open to everyone
// who can reach the host.
type PlanPort struct {
	Type        string // DiffAdded if it opens, DiffDeleted if it closes
	TaskGroup   string
	Label       string
	Value       int // the host port; 0 means a dynamic port
	To          int // the port that the task listens on; 0 means the same
	HostNetwork string
	HostIP      string   `json:",omitempty"`
	Protocol    string   `json:",omitempty"` // "" means TCP and UDP
	Services    []string // the services that advertise it
	Addresses   []string // the host addresses of the placed allocations
	// Reach is the widest exposure among the allocations, or "" if none is placed. A port that only
	// the cluster can reach has no host port, only To.
	Reach cluster.Exposure
	// AtMost means that the task chooses its own listen addresses, so Reach is an upper bound.
	AtMost bool `json:",omitempty"`
	// Networks lists the group's named networks if the port is not published. Of the cluster's
	// allocations, only their members can reach it.
	Networks []string `json:",omitempty"`
}

// PlanJob runs a dry run of a job registration.
func (c *Client) PlanJob(ctx context.Context, job *cluster.Job, diff bool) (*JobPlanResponse, error) {
	text, err := json.Marshal(job)
	if err != nil {
		return nil, err
	}
	return put[JobPlanResponse](ctx, c, JobPlan.URL(job.ID), Query{Namespace: job.Namespace}, JobPlanRequest{Job: text, Diff: diff})
}
