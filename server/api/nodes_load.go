package api

import (
	"context"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// NodesLoads summarizes each node's allocations, in a small fraction of the size of the full list.
var NodesLoads = Route{Method: "GET", Path: "/v1/nodes/loads", Needs: ReadJob}

// NodeLoad summarizes the running and pending allocations on a node that the caller may read.
type NodeLoad struct {
	NodeID             cluster.ID
	Instances, Running int
	CPU, MemoryMB      int       // reserved by these allocations
	Jobs               []JobLoad // by ID; at most ?jobs=N
	MoreJobs           int       // omitted from Jobs
}

// JobLoad counts one job's allocations on a node.
type JobLoad struct {
	Namespace, JobID   string
	Instances, Running int
}

// NodeLoads returns each node's load, with at most the given number of jobs each, or all for 0.
func (c *Client) NodeLoads(ctx context.Context, jobs int, q Query) ([]NodeLoad, Meta, error) {
	return read[[]NodeLoad](ctx, c, NodesLoads.Path, q.with("jobs", strconv.Itoa(jobs)))
}
