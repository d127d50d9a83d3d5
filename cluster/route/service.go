package route

import "fmt"

// TaggedService is a job's service with its tags, or the subset of its endpoints that has the same
// tags.
type TaggedService struct {
	Origin
	Group     string // task group
	Tags      []string
	Endpoints []Endpoint // healthy endpoints; can be empty
	Wakes     bool       // the group scales up from zero on a request
	// Unavailable means that the service is only declared. Its routes get no backend, and keep their
	// requests from broader routes. Its Age must be NoBackendAge.
	Unavailable bool
	// Domains are the domains under which a service without a host is served, as in
	// shop.example.org for the service shop. Its bare name also matches. If Domains is empty,
	// cluster.IngressDomain is used and a Problem says so, which serves the checks before a job
	// runs.
	Domains []string

	starting bool // it has no endpoint, while other allocations of the group serve with other tags
}

// ServiceRoutes holds the routes parsed from one service's tags. [BuildTable] builds a table from
// all parts.
type ServiceRoutes struct {
	offer       TaggedService
	routers     []routerDef
	services    []serviceDef
	middlewares []middlewareDef
	canary      bool // not pooled with the service's other endpoints
}

// With returns the part with different endpoints, for reusing parsed tags.
func (r ServiceRoutes) With(endpoints []Endpoint) ServiceRoutes {
	r.offer.Endpoints = endpoints
	return r
}

// Served reports whether the service has any route.
func (r ServiceRoutes) Served() bool { return len(r.routers) > 0 }

// routerDef is a router as tags define it, with unresolved names.
type routerDef struct {
	Router
	tags             tagSources
	explicitPriority bool // a tag sets its priority
	denyAll          bool // it denies all requests
	noRule           bool // a TCP router without a rule, which gets all connections on its entry points
	legacy           bool // from fabio or Traefik 1 tags; the service's other routers take precedence
	rule             expr
	cases            []string // claimKeys of rule
}

// tagSources records which tag set each option of a router or service, for problem reports.
type tagSources []struct {
	option string // such as rule
	tag    int
}

// at returns the index of the option's tag, or -1.
func (s tagSources) at(option string) int {
	for _, one := range s {
		if one.option == option {
			return one.tag
		}
	}
	return -1
}

func (s *tagSources) add(option string, tag int) {
	*s = append(*s, struct {
		option string
		tag    int
	}{option, tag})
}

// serviceDef is a Traefik service as tags define it.
type serviceDef struct {
	Service
	protocol, name string
	port           uint16 // the backend port, if it differs from the registered one
	tags           tagSources
	fixedEndpoint  Endpoint // replaces the allocations as the backend, if its address is valid
	weight         int
	grpcHealth     bool // its ingress health check uses gRPC, which is not supported
	private        bool // only for the router that names it
}

// Problem describes a tag that does not work as written, with advice.
type Problem struct {
	Place  string // the service and the tag
	Text   string
	Severe bool   // a requested route is not served
	Tag    int    `json:",omitempty"` // position among the service's tags, from 1; 0 if it concerns no tag
	Origin Origin // the service, or zero
}

// String formats the problem for display.
func (p Problem) String() string { return fmt.Sprintf("%s: %s", p.Place, p.Text) }
