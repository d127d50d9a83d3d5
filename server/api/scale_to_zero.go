package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes for scaling a group from zero when its service gets a request.
var (
	// IngressCount returns a node's ingress request counts per group, as a cluster.IngressCount.
	IngressCount = Route{Method: "GET", Path: "/v1/client/ingress/count", Needs: ReadNode, Kind: OnNode, Global: true}
	// SelfIdleServices lists, for the calling ingress node, the services that it must know even without
	// instances.
	SelfIdleServices = Route{Method: "GET", Path: "/v1/internal/node/{node}/sleepers", Needs: ActAsNode, Global: true}
	// SelfWake scales one of their groups up from zero.
	SelfWake = Route{Method: "PUT", Path: "/v1/internal/node/{node}/wake", Needs: ActAsNode, Kind: Write, Global: true}
)

func scaleToZeroRoutes() []Route { return []Route{IngressCount, SelfIdleServices, SelfWake} }

// IdleService is an ingress service that may have no instances.
type IdleService struct {
	Namespace, Job, Group, Service string
	Tags                           []string
	// the job's age, as in cluster.IngressTarget; the maximum if other jobs may take over the name
	Age   uint64
	Wakes bool // a request starts it: its policy allows that and autoscaling is on
	// Unavailable means that a project only declares the routes. Job can then be a Kubernetes object.
	Unavailable bool `json:",omitempty"`
}

// SelfIdleServicesResponse is the response of [SelfIdleServices].
type SelfIdleServicesResponse struct {
	Epoch    uint64 `json:",omitzero"` // indexes of different epochs are not comparable
	Index    uint64
	Services []IdleService
	// Unchanged lists the jobs whose services are as they were at the query's index, and are left out of Services.
	// It is empty unless the query has the parameter changed=true.
	Unchanged []IdleJob `json:",omitempty"`
	// Users is always complete. An item that does not exist is left out.
	Users []IngressUsers `json:",omitempty"`
}

// IngressUsers is an item of a job's variable that a basicauth.usersitem tag of the job names.
type IngressUsers struct {
	Namespace, Job, Item string
	Users                []string // "name:hash"; secret
}

// IdleJob identifies the job of an [IdleService].
type IdleJob struct{ Namespace, Job string }

// SelfWakeRequest names the group to scale up.
type SelfWakeRequest struct{ Namespace, Job, Group string }

// IdleServices returns the ingress services that may have no instances. It blocks until they may have
// changed after q.Index. Pass that index's epoch in the epoch parameter.
func (c *Client) IdleServices(ctx context.Context, node cluster.ID, q Query) (*SelfIdleServicesResponse, error) {
	out, _, err := read[*SelfIdleServicesResponse](ctx, c, SelfIdleServices.URL(node.String()), q)
	return out, err
}

// Wake scales the group up if its count is zero. Several nodes may call it concurrently.
func (c *Client) Wake(ctx context.Context, node cluster.ID, group SelfWakeRequest) error {
	return c.write(ctx, SelfWake.URL(node.String()), Query{}, group)
}
