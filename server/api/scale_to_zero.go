package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes by which a group is without an instance until somebody asks for its service.
var (
	// IngressCount is what people have asked of groups at the ingress of a node: cluster.IngressCount.
	IngressCount = Route{Method: "GET", Path: "/v1/client/ingress/count", Needs: ReadNode, Kind: OnNode, Global: true}
	// SelfSleepers tells the calling node, an ingress, which services people may ask for, also while they have no instance.
	SelfSleepers = Route{Method: "GET", Path: "/v1/internal/node/{node}/sleepers", Needs: ActAsNode, Global: true}
	// SelfWake has one of their groups begin.
	SelfWake = Route{Method: "PUT", Path: "/v1/internal/node/{node}/wake", Needs: ActAsNode, Kind: Write, Global: true}
)

func scaleToZeroRoutes() []Route { return []Route{IngressCount, SelfSleepers, SelfWake} }

// Sleeper is a service that people may ask for while it has no instance.
type Sleeper struct {
	Namespace, Job, Group, Service string
	Tags                           []string
	Age                            uint64 // of the job, as cluster.Outside has it; above all others if somebody else may have the name meanwhile
	Wakes                          bool   // it begins then: its policy says so, and autoscaling is on
}

// SelfSleepersResponse has all of them.
type SelfSleepersResponse struct {
	Epoch    uint64 `json:",omitzero"` // of the state: indexes of two epochs cannot be compared
	Index    uint64
	Services []Sleeper
}

// SelfWakeRequest names the group, and the service that somebody asks for.
type SelfWakeRequest struct{ Namespace, Job, Group string }

// Sleepers are the services that may be asked for without an instance. It blocks until something about them may have changed after q.Index. The parameter
// epoch is that of the answer which q.Index is from.
func (c *Client) Sleepers(ctx context.Context, node cluster.ID, q Query) (*SelfSleepersResponse, error) {
	out, _, err := read[*SelfSleepersResponse](ctx, c, SelfSleepers.URL(node.String()), q)
	return out, err
}

// Wake has the group begin, if it has no instance. It may be called by several nodes at once.
func (c *Client) Wake(ctx context.Context, node cluster.ID, group SelfWakeRequest) error {
	_, err := c.Put(ctx, SelfWake.URL(node.String()), Query{}, group, nil)
	return err
}
