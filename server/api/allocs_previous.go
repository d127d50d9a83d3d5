package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// SelfForebears tells the calling node which instances one of its own replaces.
var SelfForebears = Route{Method: "PUT", Path: "/v1/internal/node/{node}/forebears", Needs: ActAsNode, Global: true}

// SelfForebearsRequest names the instance.
type SelfForebearsRequest struct{ Alloc cluster.ID }

// SelfForebearsResponse is the line that leads to it, the nearest first.
type SelfForebearsResponse struct {
	Index uint64
	Line  []cluster.Forebear
}

// Forebears are the instances that one of the calling node replaces. It blocks until something changes about its job's instances after q.Index.
func (c *Client) Forebears(ctx context.Context, node, alloc cluster.ID, q Query) (*SelfForebearsResponse, error) {
	out := new(SelfForebearsResponse)
	_, err := c.Put(ctx, SelfForebears.URL(node.String()), q, SelfForebearsRequest{Alloc: alloc}, out)
	return out, err
}
