package api

import (
	"context"
	"net/netip"

	"github.com/cluster/cluster/cluster"
)

// The routes of services and searching.
var (
	ServicesList = Route{Method: "GET", Path: "/v1/services", Needs: ReadJob}
	ServiceRead  = Route{Method: "GET", Path: "/v1/service/{service}", Needs: ReadJob}
	// ServiceDelete is also allowed with DeleteServiceRegistration.
	ServiceDelete = Route{Method: "DELETE", Path: "/v1/service/{service}/{registration}", Needs: SubmitJob, Kind: Write}
	// ServiceInstancesRead lists all instances, including those that receive no traffic.
	ServiceInstancesRead = Route{Method: "GET", Path: "/v1/service/{service}/instances", Needs: ReadJob}
	// ServiceWithinRead returns the service's virtual IP for a node's bridge networks.
	ServiceWithinRead = Route{Method: "GET", Path: "/v1/client/service/{service}", Needs: ReadJob, Kind: OnNode}
	SearchPrefix      = Route{Method: "PUT", Path: "/v1/search", Needs: ListJobs, Kind: Local}
	// SearchFuzzy searches names by substring.
	SearchFuzzy = Route{Method: "PUT", Path: "/v1/search/fuzzy", Needs: ListJobs, Kind: Local}
)

// DeleteServiceRegistration allows ServiceDelete without SubmitJob.
const DeleteServiceRegistration Capability = "delete-service-registration"

func serviceRoutes() []Route {
	return []Route{ServicesList, ServiceRead, ServiceDelete, ServiceInstancesRead, ServiceWithinRead, SearchPrefix, SearchFuzzy}
}

// ServiceList lists the services of one namespace.
type ServiceList struct {
	Namespace string
	Services  []ServiceStub
}

// ServiceStub is a service in a list, with the tags of all its instances.
type ServiceStub struct {
	ServiceName string
	Tags        []string
	Endpoints   int // the number of instances, of which Passing are healthy or have no checks
	Passing     int
}

// SearchRequest searches IDs by Prefix, or with SearchFuzzy, names by Text.
type SearchRequest struct {
	Prefix  string `json:",omitempty"`
	Text    string `json:",omitempty"`
	Context string // jobs, allocs, evals, deployment, nodes, node_pools, namespaces, quotas; "" or all is everything
}

// SearchResponse lists the IDs found by context, at most 20 each.
type SearchResponse struct {
	Matches     map[string][]string
	Truncations map[string]bool
	Meta
}

// FuzzySearchResponse lists the matches by context, at most 20 each, best first.
type FuzzySearchResponse struct {
	Matches     map[string][]FuzzyMatch
	Truncations map[string]bool
	Meta
}

// FuzzyMatch is a search result. Scope locates it: the namespace and ID of a job, allocation or
// variable; the ID of a node; and for a part of a job, the job's scope followed by its group and
// task.
type FuzzyMatch struct {
	ID     string
	Scope  []string `json:",omitempty"`
	Status string   `json:",omitempty"` // ClientStatus of an allocation; older servers omit it
	// DisplayName is the name of a job or an allocation in its project, such as shop/web-2, or "".
	DisplayName string `json:",omitempty"`
}

// Services lists the services of a namespace, or of all of them.
func (c *Client) Services(ctx context.Context, q Query) ([]ServiceList, Meta, error) {
	return read[[]ServiceList](ctx, c, ServicesList.Path, q)
}

// Service lists a service's instances, including unhealthy ones. An unknown name returns an empty
// list.
func (c *Client) Service(ctx context.Context, name string, q Query) ([]cluster.ServiceRegistration, Meta, error) {
	return read[[]cluster.ServiceRegistration](ctx, c, ServiceRead.URL(name), q)
}

// DeleteService removes the registration with the ID from service discovery, until its job is updated.
// The allocation keeps running.
func (c *Client) DeleteService(ctx context.Context, name, id string, q Query) error {
	return c.remove(ctx, ServiceDelete.URL(name, id), q)
}

// ServiceInstances lists a service's current and pending instances, with the reason why any
// receives no traffic.
func (c *Client) ServiceInstances(ctx context.Context, name string, q Query) ([]cluster.ServiceInstanceStatus, Meta, error) {
	return read[[]cluster.ServiceInstanceStatus](ctx, c, ServiceInstancesRead.URL(name), q)
}

// ServiceWithin is a service's virtual IP on a node.
type ServiceWithin struct {
	Address   netip.Addr
	Ports     []uint16         // of the virtual IP
	Instances []netip.AddrPort // the backends
}

// ServiceWithin returns the service's virtual IP for the node's bridge networks.
func (c *Client) ServiceWithin(ctx context.Context, node cluster.ID, namespace, name string) (*ServiceWithin, error) {
	out, _, err := read[*ServiceWithin](ctx, c, ServiceWithinRead.URL(name), Query{Namespace: namespace}.with("node_id", node.String()))
	return out, err
}

// Search finds objects by ID prefix.
func (c *Client) Search(ctx context.Context, req SearchRequest, q Query) (*SearchResponse, error) {
	return put[SearchResponse](ctx, c, SearchPrefix.Path, q, req)
}

// SearchFuzzy finds objects whose names contain text.
func (c *Client) SearchFuzzy(ctx context.Context, text string, q Query) (*FuzzySearchResponse, error) {
	return put[FuzzySearchResponse](ctx, c, SearchFuzzy.Path, q, SearchRequest{Text: text})
}
