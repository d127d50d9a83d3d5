// This file asks the servers for a node for the data that several jobs share.

package api

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/cluster/cluster/cluster"
)

// Colocation describes jobs that must run on one node, because they will share volumes or host paths.
// The jobs must not request volumes that do not exist yet.
type Colocation struct {
	Groups map[string][]string // those that use the data, by job ID
	// Volume is the name of a volume that will be created on the node, or "" if none will.
	Volume string     `json:",omitempty"`
	Prefer cluster.ID `json:",omitzero"` // a node to choose if it fits
	// KeptPorts has, by ID, the jobs that are about to be updated or removed, with the static ports that
	// they will keep. Their other ports count as free.
	KeptPorts map[string][]int `json:",omitempty"`
	// Replication is set if the volumes will be replicated. ReplicatedBytes is their total size.
	Replication     *cluster.ReplicationSpec `json:",omitempty"`
	ReplicatedBytes int64                    `json:",omitempty"`
	// PlannedVolumes has the node of each volume that the caller is about to create, so that the spread
	// algorithm counts it. Servers up to 0.4.0 ignore it.
	PlannedVolumes []cluster.ID `json:",omitempty"`
}

// ColocationRequest is the part of a JobPlanRequest that asks for a node.
type ColocationRequest struct {
	Colocation
	OtherJobs []json.RawMessage `json:",omitempty"` // in the namespace of the planned job
}

// MaxColocatedJobs limits the jobs of a ColocationRequest, including the planned one.
const MaxColocatedJobs = 100

// ColocateJobs returns a node that can run each of the jobs and hold their volume, or zero if there is
// none. It changes nothing. With servers up to 0.3.0, the error is errors.ErrUnsupported.
func (c *Client) ColocateJobs(ctx context.Context, jobs []*cluster.Job, colocation Colocation) (node cluster.ID, err error) {
	node, _, err = c.ColocateJobsOnPair(ctx, jobs, colocation)
	return node, err
}

// ColocateJobsOnPair is like ColocateJobs. With Colocation.Replication it also returns a node for the
// second replica, to be passed as ReplicationSpec.PreferSecondary.
func (c *Client) ColocateJobsOnPair(ctx context.Context, jobs []*cluster.Job, colocation Colocation) (node, secondary cluster.ID, err error) {
	if len(jobs) == 0 {
		return node, secondary, cluster.Errorf(cluster.CodeInvalid, "colocate jobs: specify at least one job")
	}
	texts := make([]json.RawMessage, len(jobs))
	for i, job := range jobs {
		if texts[i], err = json.Marshal(job); err != nil {
			return node, secondary, err
		}
	}
	var out JobPlanResponse
	request := JobPlanRequest{Job: texts[0], Colocate: &ColocationRequest{colocation, texts[1:]}}
	if _, err := c.Put(ctx, JobPlan.URL(jobs[0].ID), Query{Namespace: jobs[0].Namespace}, request, &out); err != nil {
		return node, secondary, err
	}
	if out.ColocatedOn == nil {
		return node, secondary, errors.ErrUnsupported
	}
	return *out.ColocatedOn, out.ColocatedSecondary, nil
}
