package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// SelfForebears returns the previous allocations of an allocation on the calling node.
var SelfForebears = Route{Method: "PUT", Path: "/v1/internal/node/{node}/forebears", Needs: ActAsNode, Global: true}

// SelfForebearsRequest names the allocation.
type SelfForebearsRequest struct{ Alloc cluster.ID }

// SelfForebearsResponse lists the previous allocations, most recent first.
type SelfForebearsResponse struct {
	Index uint64
	Line  []cluster.Forebear
}

// Forebears returns the previous allocations of an allocation on the calling node. It blocks until
// the job's allocations change after q.Index.
func (c *Client) Forebears(ctx context.Context, node, alloc cluster.ID, q Query) (*SelfForebearsResponse, error) {
	out := new(SelfForebearsResponse)
	_, err := c.Put(ctx, SelfForebears.URL(node.String()), q, SelfForebearsRequest{Alloc: alloc}, out)
	return out, err
}
