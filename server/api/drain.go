package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes that empty a node and forget it.
var (
	// NodeLeaving lists what would leave a node that was drained, and for where.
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

// NodeDrainRequest says how a node is to be drained; without a DrainSpec, that it is not to be any more.
type NodeDrainRequest struct {
	NodeID       cluster.ID
	DrainSpec    *cluster.DrainSpec
	MarkEligible bool // without a DrainSpec: new work may be placed on the node
	Meta         map[string]string
}

// DrainNode begins or changes the drain of a node, or ends it.
func (c *Client) DrainNode(ctx context.Context, id cluster.ID, req NodeDrainRequest) (*NodeUpdateResponse, error) {
	req.NodeID = id
	var out NodeUpdateResponse
	_, err := c.Put(ctx, NodeDrain.URL(id.String()), Query{}, req, &out)
	return &out, err
}

// LeavingNode lists what would leave a node if it was drained, and for where: a move without a ToID says why there is none.
func (c *Client) LeavingNode(ctx context.Context, id cluster.ID) ([]cluster.Move, error) {
	out, _, err := read[[]cluster.Move](ctx, c, NodeLeaving.URL(id.String()), Query{})
	return out, err
}

// EvaluateNode has the jobs that a node concerns planned anew.
func (c *Client) EvaluateNode(ctx context.Context, id cluster.ID) (*NodeUpdateResponse, error) {
	var out NodeUpdateResponse
	_, err := c.Put(ctx, NodeEvaluate.URL(id.String()), Query{}, nil, &out)
	return &out, err
}

// PurgeNode forgets a node that is down.
func (c *Client) PurgeNode(ctx context.Context, id cluster.ID) (*NodeUpdateResponse, error) {
	var out NodeUpdateResponse
	_, err := c.Put(ctx, NodePurge.URL(id.String()), Query{}, nil, &out)
	return &out, err
}

// Drained reports whether the calling node is draining, or has been drained and is still ineligible.
// It blocks until the node changes after q.Index.
func (c *Client) Drained(ctx context.Context, node cluster.ID, q Query) (bool, Meta, error) {
	return read[bool](ctx, c, SelfDrained.URL(node.String()), q)
}
