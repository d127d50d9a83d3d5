package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// SelfLookups resolves the variables, services and identities that the calling node's tasks read.
// It is a read despite its method.
var SelfLookups = Route{Method: "PUT", Path: "/v1/internal/node/{node}/lookups", Needs: ActAsNode, Global: true}

// SelfLookupsRequest has the lookups of all tasks on a node.
type SelfLookupsRequest struct{ Tasks []cluster.TaskLookups }

// SelfLookupsResponse has the results of the lookups.
type SelfLookupsResponse struct {
	Epoch uint64 `json:",omitzero"` // indexes of different epochs are not comparable
	Index uint64
	Tasks []cluster.TaskLookupResults // in the order of the request
}

// Lookups resolves the lookups of the calling node's tasks. If every task has earlier results, it
// blocks until one changes after q.Index. Pass that index's epoch in the epoch parameter.
func (c *Client) Lookups(ctx context.Context, node cluster.ID, q Query, tasks []cluster.TaskLookups) (*SelfLookupsResponse, error) {
	return put[SelfLookupsResponse](ctx, c, SelfLookups.URL(node.String()), q, SelfLookupsRequest{Tasks: tasks})
}

// SelfRestartSlot grants a restart slot to an allocation of the calling node.
var SelfRestartSlot = Route{Method: "PUT", Path: "/v1/internal/node/{node}/turn", Needs: ActAsNode, Global: true}

// SelfRestartSlotRequest names an allocation that must restart because its templates or secrets
// changed.
type SelfRestartSlotRequest struct{ Alloc cluster.ID }

// SelfRestartSlotResponse grants the slot, or says what the allocation must wait for.
type SelfRestartSlotResponse struct {
	Index    uint64
	WaitsFor string `json:",omitempty"` // "" if it may restart now
}

// RestartSlot requests a restart slot for an allocation of the calling node. It blocks until the job's
// allocations change after q.Index.
func (c *Client) RestartSlot(ctx context.Context, node, alloc cluster.ID, q Query) (*SelfRestartSlotResponse, error) {
	return put[SelfRestartSlotResponse](ctx, c, SelfRestartSlot.URL(node.String()), q, SelfRestartSlotRequest{Alloc: alloc})
}
