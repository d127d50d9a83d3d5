package api

import (
	"context"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// NodesLoads is what each node runs, in a few words: a list of all allocations would be a hundred times as long.
var NodesLoads = Route{Method: "GET", Path: "/v1/nodes/loads", Needs: ReadJob}

// NodeLoad is what a node runs, or is to run, so far as the caller may see it.
type NodeLoad struct {
	NodeID             cluster.ID
	Instances, Running int
	CPU, MemoryMB      int       // that these instances have as their own
	Jobs               []JobLoad // by ID; at most ?jobs=N
	MoreJobs           int       // that are not in Jobs
}

// JobLoad is what a node runs of a job.
type JobLoad struct {
	Namespace, JobID   string
	Instances, Running int
}

// NodeLoads is what each node runs, with at most so many jobs of each; 0: with all.
func (c *Client) NodeLoads(ctx context.Context, jobs int, q Query) ([]NodeLoad, Meta, error) {
	return read[[]NodeLoad](ctx, c, NodesLoads.Path, q.with("jobs", strconv.Itoa(jobs)))
}
