// This file defines the status and request statistics that an ingress reports through the API.

package route

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// IngressState is the status of one node's ingress, with statistics since its process started.
type IngressState struct {
	Version  string // of the binary
	PID      int
	Since    time.Time
	Fed      time.Time // when it last received its configuration; zero if never
	Entries  []EntryPointState
	Routes   []RouterState // sorted by name
	Problems []Problem     `json:",omitempty"` // of the routing table
	Requests Requests      // requests that matched no route
	Needs    Pending
	// Blocked lists the entry points that a firewall on the node blocks.
	Blocked []FirewallBlock `json:",omitempty"`
}

// FirewallBlock describes a host firewall that keeps clients from an entry point.
type FirewallBlock struct {
	EntryPoint string
	Firewall   string // such as "ufw"
	Command    string // opens the port
	Partial    bool   // the firewall accepts some addresses or interfaces on all ports
}

// EntryPointState is the status of one listening port.
type EntryPointState struct {
	Name     string
	Protocol string
	Address  string // includes the port
	Error    string `json:",omitempty"` // why listening failed; the ingress retries
	Open     int    // open connections
	Refused  uint64 // connections refused because of the limit
}

// RouterState is a router with its request statistics.
type RouterState struct {
	Name, Protocol, Rule, Service string
	Entries                       []string `json:",omitempty"` // entry points, as in Router
	Middlewares                   []string `json:",omitempty"`
	Redirects                     bool     `json:",omitempty"` // its last middleware is a redirectregex, so it may need no backend
	Origin
	Requests
	Endpoints []EndpointState
}

// EndpointState is a backend with its request statistics.
type EndpointState struct {
	Address, ID string
	Requests
	Resting bool `json:",omitempty"` // it recently refused a connection
	// Trouble is the error of the last request that the backend did not answer, and TroubleAt is
	// the time of that error.
	Trouble   string    `json:",omitempty"`
	TroubleAt time.Time `json:",omitzero"`
}

// Requests counts HTTP requests, TCP connections or UDP sessions.
type Requests struct {
	Total    uint64
	Open     int64
	Errors   uint64            `json:",omitempty"` // requests without a response from the service
	ByStatus map[string]uint64 `json:",omitempty"` // by status class, such as "2xx"
	// Seconds is the sum of all response times.
	Seconds float64
	// Within is a cumulative histogram of response times. Its bucket limits are ingress.LatencyBuckets.
	Within []uint64 `json:",omitempty"`
}

// Pending lists what clients have requested and only the agent can provide.
type Pending struct {
	// Names are TLS server names that have no certificate, or an old one from the internal CA.
	Names []string `json:",omitempty"`
	// Groups are task groups without an allocation for which requests are waiting.
	Groups []Group `json:",omitempty"`
}

// MergeStates adds up the route statistics of several ingresses and sorts the routes by rule and
// name. A problem that several ingresses report is returned once.
func MergeStates(states []IngressState) (routes []RouterState, problems []Problem) {
	byName, seen := map[string]int{}, map[Problem]bool{}
	for _, s := range states {
		for _, r := range s.Routes {
			i, found := byName[r.Name]
			if !found {
				byName[r.Name] = len(routes)
				r.Endpoints = slices.Clone(r.Endpoints)
				routes = append(routes, r)
				continue
			}
			routes[i].Requests = routes[i].plus(r.Requests)
			for _, e := range r.Endpoints {
				k := slices.IndexFunc(routes[i].Endpoints, func(have EndpointState) bool { return have.Address == e.Address && have.ID == e.ID })
				if k < 0 {
					routes[i].Endpoints = append(routes[i].Endpoints, e)
					continue
				}
				have := &routes[i].Endpoints[k]
				have.Requests = have.plus(e.Requests)
				if e.TroubleAt.After(have.TroubleAt) {
					have.Trouble, have.TroubleAt = e.Trouble, e.TroubleAt
				}
			}
		}
		for _, p := range s.Problems {
			if !seen[p] {
				seen[p] = true
				problems = append(problems, p)
			}
		}
	}
	slices.SortFunc(routes, func(a, b RouterState) int {
		return cmp.Or(strings.Compare(a.Rule, b.Rule), strings.Compare(a.Name, b.Name))
	})
	return routes, problems
}

// plus returns the sum of both counts, without response times and status classes.
func (r Requests) plus(more Requests) Requests {
	return Requests{Total: r.Total + more.Total, Open: r.Open + more.Open, Errors: r.Errors + more.Errors}
}
