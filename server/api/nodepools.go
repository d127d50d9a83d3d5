package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes of node pools.
var (
	NodePoolsList  = Route{Method: "GET", Path: "/v1/node/pools", Needs: ReadNodePool, Global: true}
	NodePoolCreate = Route{Method: "PUT", Path: "/v1/node/pools", Needs: WriteNodePool, Kind: Write, Global: true}
	NodePoolRead   = Route{Method: "GET", Path: "/v1/node/pool/{pool}", Needs: ReadNodePool, Global: true}
	NodePoolWrite  = Route{Method: "PUT", Path: "/v1/node/pool/{pool}", Needs: WriteNodePool, Kind: Write, Global: true}
	NodePoolDelete = Route{Method: "DELETE", Path: "/v1/node/pool/{pool}", Needs: DeleteNodePool, Kind: Write, Global: true}
	NodePoolJobs   = Route{Method: "GET", Path: "/v1/node/pool/{pool}/jobs", Needs: ListJobs}
	NodePoolNodes  = Route{Method: "GET", Path: "/v1/node/pool/{pool}/nodes", Needs: ReadNode, Global: true}
)

func nodePoolRoutes() []Route {
	return []Route{NodePoolsList, NodePoolCreate, NodePoolRead, NodePoolWrite, NodePoolDelete, NodePoolJobs, NodePoolNodes}
}

// NodePoolView is a cluster.NodePool with the extra fields that Nomad clients expect.
type NodePoolView struct {
	*cluster.NodePool
	NodeIdentityTTL string
}

// NodePools lists the node pools.
func (c *Client) NodePools(ctx context.Context, q Query) ([]cluster.NodePool, Meta, error) {
	return read[[]cluster.NodePool](ctx, c, NodePoolsList.Path, q)
}

// NodePool reads a node pool.
func (c *Client) NodePool(ctx context.Context, name string, q Query) (*cluster.NodePool, Meta, error) {
	return read[*cluster.NodePool](ctx, c, NodePoolRead.URL(name), q)
}

// PutNodePool creates or changes a node pool; spec is a cluster.NodePool, or JSON of one.
func (c *Client) PutNodePool(ctx context.Context, name string, spec any) error {
	return c.write(ctx, NodePoolWrite.URL(name), Query{}, spec)
}

// DeleteNodePool deletes an empty node pool.
func (c *Client) DeleteNodePool(ctx context.Context, name string) error {
	return c.remove(ctx, NodePoolDelete.URL(name), Query{})
}

// NodePoolJobs lists the jobs of a node pool.
func (c *Client) NodePoolJobs(ctx context.Context, name string, q Query) ([]JobListStub, Meta, error) {
	return read[[]JobListStub](ctx, c, NodePoolJobs.URL(name), q)
}

// NodePoolNodes lists the nodes of a node pool.
func (c *Client) NodePoolNodes(ctx context.Context, name string, q Query) ([]NodeListStub, Meta, error) {
	return c.readNodeList(ctx, NodePoolNodes.URL(name), q)
}
