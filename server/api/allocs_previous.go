package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// SelfPreviousAllocs returns the previous allocations of an allocation on the calling node.
var SelfPreviousAllocs = Route{Method: "PUT", Path: "/v1/internal/node/{node}/forebears", Needs: ActAsNode, Global: true}

// SelfPreviousAllocsRequest names the allocation.
type SelfPreviousAllocsRequest struct{ Alloc cluster.ID }

// SelfPreviousAllocsResponse lists the previous allocations, most recent first.
type SelfPreviousAllocsResponse struct {
	Index uint64
	Line  []cluster.PreviousAlloc
}

// PreviousAllocs returns the previous allocations of an allocation on the calling node. It blocks until
// the job's allocations change after q.Index.
func (c *Client) PreviousAllocs(ctx context.Context, node, alloc cluster.ID, q Query) (*SelfPreviousAllocsResponse, error) {
	return put[SelfPreviousAllocsResponse](ctx, c, SelfPreviousAllocs.URL(node.String()), q, SelfPreviousAllocsRequest{Alloc: alloc})
}
