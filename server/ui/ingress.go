// This file implements the page of ingress listeners and routes.

package ui

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// ingressPage lists the ingress listeners and routes.
type ingressPage struct {
	Listeners     []listenerRow // of all ingress nodes
	MoreListeners int
	Problems      []route.Problem // in the services' tags
	MoreProblems  int             // problems that are not listed
	Routes        []routeRow
	All           int // before filtering
	Find          string
	Prev          string // URL of the previous page, or ""
	Next          string
	Settings      ingressSettings
}

// listenerRow is an entry point of one ingress node.
type listenerRow struct {
	NodeID  cluster.ID
	Node    string
	Entry   string
	Address string
	Open    int // connections
	Error   string
}

// routeRow is a route to a service.
type routeRow struct {
	route.RouterState
	Title     string // its host and path, rule or port
	Link      string // a URL for browsers, or ""
	Entries   []string
	Changes   []string // names of middlewares
	Condition cluster.Condition
	More      int // endpoints that are not listed
}

const (
	routesPerPage = 50
	maxListeners  = 30
	maxProblems   = 20
	maxBackends   = 20 // per route
	// maxConcurrentRequests limits a page's parallel requests.
	maxConcurrentRequests = 16
)

func showIngress(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	nodes, meta, err := v.Nodes(ctx, api.Query{Stale: true, Filter: fmt.Sprintf("%q in Attributes", cluster.AttributeIngress)})
	if err != nil {
		return err
	}
	lists.Sort(nodes, func(a, b api.NodeListStub) int { return cmp.Or(strings.Compare(a.Name, b.Name), a.ID.Compare(b.ID)) })
	states, errs := v.ingressStates(ctx, nodes)
	p := ingressPage{Find: v.filterText()}
	if p.Settings, err = v.ingressSettings(ctx); err != nil {
		return err
	}
	for i, n := range nodes {
		p.Listeners = append(p.Listeners, listenerRows(&n, &states[i], errs[i])...)
	}
	routes, problems := route.MergeStates(states)
	p.All = len(routes)
	for _, r := range routes {
		if hasText(p.Find, r.From, r.Job, r.Rule, r.Name) {
			p.Routes = append(p.Routes, newRouteRow(r, p.Listeners))
		}
	}
	p.Routes, p.Prev, p.Next = paginate(p.Routes, routesPerPage, parsePageNumber(v.URL.Query().Get("page")), v.URL)
	for _, problem := range problems {
		if hasText(p.Find, problem.Origin.From, problem.Origin.Job, problem.Place) {
			p.Problems = append(p.Problems, problem)
		}
	}
	p.Problems, p.MoreProblems = truncate(p.Problems, maxProblems)
	p.Listeners, p.MoreListeners = truncate(p.Listeners, maxListeners)
	return v.render("ingress", pageInfo{title: "Ingress", section: "services", topics: []string{api.TopicService, api.TopicNode}, index: meta.Index}, p)
}

// truncate returns the first limit elements, and how many were dropped.
func truncate[T any](list []T, limit int) ([]T, int) {
	if len(list) <= limit {
		return list, 0
	}
	return list[:limit], len(list) - limit
}

// ingressStates returns each node's ingress state or error.
func (pr *pageRequest) ingressStates(ctx context.Context, nodes []api.NodeListStub) ([]route.IngressState, []error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	states, errs := make([]route.IngressState, len(nodes)), make([]error, len(nodes))
	slots := make(chan struct{}, maxConcurrentRequests)
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			errs[i] = pr.Ingress(ctx, n.ID, &states[i])
		})
	}
	wg.Wait()
	return states, errs
}

func listenerRows(n *api.NodeListStub, s *route.IngressState, requestErr error) (listeners []listenerRow) {
	problem := ""
	switch {
	case requestErr != nil && cluster.CodeOf(requestErr) == cluster.CodeUnavailable:
		problem = "unreachable"
	case requestErr != nil:
		problem = requestErr.Error()
	case len(s.Entries) == 0:
		problem = "waiting for its configuration"
	}
	if problem != "" {
		return []listenerRow{{NodeID: n.ID, Node: n.Name, Error: problem}}
	}
	for _, e := range s.Entries {
		listeners = append(listeners, listenerRow{NodeID: n.ID, Node: n.Name, Entry: e.Name, Address: e.Address, Open: e.Open, Error: e.Error})
	}
	return listeners
}

// plainRule matches a rule with one host and an optional path prefix.
var plainRule = regexp.MustCompile("^Host\\(`([a-zA-Z0-9.-]+)`\\)(?: && PathPrefix\\(`([^`]+)`\\))?$")

func newRouteRow(r route.RouterState, listeners []listenerRow) routeRow {
	w := routeRow{RouterState: r, Title: cmp.Or(r.Rule, r.Protocol), Entries: r.Entries, Condition: cluster.ConditionHealthy}
	if len(w.Entries) == 0 { // the defaults of route.Router
		w.Entries = map[string][]string{route.HTTP: {route.EntryHTTP, route.EntryHTTPS}, route.TCP: {route.EntryHTTPS}}[r.Protocol]
	}
	for _, name := range r.Middlewares {
		shown, _, _ := strings.Cut(name, "@")
		w.Changes = append(w.Changes, shown)
	}
	if len(r.Endpoints) == 0 && !r.Redirects {
		w.Condition = cluster.ConditionUnhealthy
	}
	w.Endpoints, w.More = truncate(r.Endpoints, maxBackends)
	if r.Protocol != route.HTTP {
		var ports []string
		for _, g := range listeners {
			if _, port, err := net.SplitHostPort(g.Address); err == nil && slices.Contains(r.Entries, g.Entry) && !slices.Contains(ports, port) {
				ports = append(ports, port)
			}
		}
		if len(ports) > 0 && (r.Rule == "" || r.Rule == "HostSNI(`*`)") {
			w.Title = "port " + strings.Join(ports, ", ")
		}
		return w
	}
	plain := plainRule.FindStringSubmatch(r.Rule)
	if plain == nil {
		return w
	}
	w.Title = plain[1] + plain[2]
	scheme, usual := "https", "443"
	if len(r.Entries) > 0 && !slices.Contains(r.Entries, route.EntryHTTPS) {
		scheme, usual = "http", "80"
	}
	for _, g := range listeners {
		if _, port, err := net.SplitHostPort(g.Address); err == nil && g.Entry == scheme {
			if port != usual {
				port = ":" + port
			} else {
				port = ""
			}
			w.Link = scheme + "://" + plain[1] + port + plain[2]
			break
		}
	}
	return w
}
