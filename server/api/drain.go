package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes that drain and purge nodes.
var (
	// NodeLeaving lists the allocations that a drain would move, and their destinations.
	NodeLeaving  = Route{Method: "GET", Path: "/v1/node/{node}/drain", Needs: ReadNode, Global: true}
	NodeDrain    = Route{Method: "PUT", Path: "/v1/node/{node}/drain", Needs: WriteNode, Kind: Write, Global: true}
	NodeEvaluate = Route{Method: "PUT", Path: "/v1/node/{node}/evaluate", Needs: WriteNode, Kind: Write, Global: true}
	NodePurge    = Route{Method: "PUT", Path: "/v1/node/{node}/purge", Needs: WriteNode, Kind: Write, Global: true}
	// SelfDrained tells the calling node whether it is draining or drained.
	SelfDrained = Route{Method: "GET", Path: "/v1/internal/node/{node}/drained", Needs: ActAsNode, Global: true}
)

func drainRoutes() []Route {
	return []Route{NodeLeaving, NodeDrain, NodeEvaluate, NodePurge, SelfDrained}
}

// NodeDrainRequest starts or updates a drain, or cancels it if DrainSpec is nil.
type NodeDrainRequest struct {
	NodeID       cluster.ID
	DrainSpec    *cluster.DrainSpec
	MarkEligible bool // when canceling, also mark the node eligible
	Meta         map[string]string
}

// DrainNode starts, updates or cancels a node's drain.
func (c *Client) DrainNode(ctx context.Context, id cluster.ID, req NodeDrainRequest) (*NodeUpdateResponse, error) {
	req.NodeID = id
	return put[NodeUpdateResponse](ctx, c, NodeDrain.URL(id.String()), Query{}, req)
}

// PreviewDrain lists the moves that a drain would cause. A move without a ToID has the reason
// instead.
func (c *Client) PreviewDrain(ctx context.Context, id cluster.ID) ([]cluster.Move, error) {
	out, _, err := read[[]cluster.Move](ctx, c, NodeLeaving.URL(id.String()), Query{})
	return out, err
}

// EvaluateNode creates evaluations for the jobs that affect a node.
func (c *Client) EvaluateNode(ctx context.Context, id cluster.ID) (*NodeUpdateResponse, error) {
	return put[NodeUpdateResponse](ctx, c, NodeEvaluate.URL(id.String()), Query{}, nil)
}

// PurgeNode removes a node that is down from the state.
func (c *Client) PurgeNode(ctx context.Context, id cluster.ID) (*NodeUpdateResponse, error) {
	return put[NodeUpdateResponse](ctx, c, NodePurge.URL(id.String()), Query{}, nil)
}

// Drained reports whether the calling node is draining, or has been drained and is still ineligible.
// It blocks until the node changes after q.Index.
func (c *Client) Drained(ctx context.Context, node cluster.ID, q Query) (bool, Meta, error) {
	return read[bool](ctx, c, SelfDrained.URL(node.String()), q)
}
