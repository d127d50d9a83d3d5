package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// SelfLookups is what the tasks of the calling node read of the cluster. Nothing is changed by it.
var SelfLookups = Route{Method: "PUT", Path: "/v1/internal/node/{node}/lookups", Needs: ActAsNode, Global: true}

// SelfLookupsRequest is all that the tasks of a node look up.
type SelfLookupsRequest struct{ Tasks []cluster.TaskLookups }

// SelfLookupsResponse is what was found.
type SelfLookupsResponse struct {
	Epoch uint64 `json:",omitzero"` // of the state: indexes of two epochs cannot be compared
	Index uint64
	Tasks []cluster.TaskFound // in the order of the request
}

// Lookups is what the calling node's tasks look up. It blocks until something changes after q.Index that they look up, if the node knows
// something for each of them. The parameter epoch is that of the answer which q.Index is from.
func (c *Client) Lookups(ctx context.Context, node cluster.ID, q Query, tasks []cluster.TaskLookups) (*SelfLookupsResponse, error) {
	out := new(SelfLookupsResponse)
	_, err := c.Put(ctx, SelfLookups.URL(node.String()), q, SelfLookupsRequest{Tasks: tasks}, out)
	return out, err
}

// SelfTurn gives an instance of the calling node its turn to be started anew.
var SelfTurn = Route{Method: "PUT", Path: "/v1/internal/node/{node}/turn", Needs: ActAsNode, Global: true}

// SelfTurnRequest names an instance that is to be started anew, as something changed that it was given.
type SelfTurnRequest struct{ Alloc cluster.ID }

// SelfTurnResponse gives it its turn, or says what it waits for.
type SelfTurnResponse struct {
	Index    uint64
	WaitsFor string `json:",omitempty"` // "": it may be started anew now
}

// Turn asks for the turn of an instance of the calling node. It blocks until something changes about its job's instances after q.Index.
func (c *Client) Turn(ctx context.Context, node, alloc cluster.ID, q Query) (*SelfTurnResponse, error) {
	out := new(SelfTurnResponse)
	_, err := c.Put(ctx, SelfTurn.URL(node.String()), q, SelfTurnRequest{Alloc: alloc}, out)
	return out, err
}
