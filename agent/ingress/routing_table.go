// This file compiles a configuration into the routing table.

package ingress

import (
	"maps"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster/route"
)

// routingTable is a compiled configuration. It is immutable.
type routingTable struct {
	matcher        *route.Matcher
	routes         map[string]*compiledRoute // by router name
	routeProblems  []route.Problem           // problems of routers and middlewares
	problems       []route.Problem           // all problems, including those of certificates
	trustedProxies []netip.Prefix
	needsSNI       map[string]bool // by listener name: whether a TCP router needs the TLS server name

	matchesHostRegexp func(name string) bool // from route.Table.HostRegexpMatcher
	onDemandDomains   []string
	ordering          map[string]bool // names whose first certificate is being issued
	validating        map[string]bool // names that a CA may validate
	certificates      map[string][]*servedCert
	orderedAddrs      []netip.Addr           // IP addresses that have an ACME certificate
	challengeCerts    map[string]*servedCert // tls-alpn-01 certificates, by name
	parsedCerts       map[string]*servedCert // all certificates, by PEM text
	challenges        map[string]string      // http-01 responses, by token

	replaced chan struct{} // closed when a new table replaces this one
}

// compiledRoute is a router with its middlewares, load balancer and statistics.
type compiledRoute struct {
	*route.Router
	handler        http.Handler    // for HTTP routers
	tcpMiddlewares []tcpMiddleware // for TCP routers
	pool           *backendPool
	stats          *requestStats
}

// compile builds the routing table for f. Most updates change only backends, and then the compiled
// routes are reused.
func (p *process) compile(f RoutingConfig, before *routingTable) *routingTable {
	t := &routingTable{trustedProxies: f.Proxies, needsSNI: map[string]bool{}, matchesHostRegexp: before.matchesHostRegexp, onDemandDomains: f.Signed, ordering: map[string]bool{}, challenges: map[string]string{}, replaced: make(chan struct{}),
		matcher: before.matcher, routes: before.routes, routeProblems: before.routeProblems}
	if before.matcher == nil || !p.hasSameRoutes(f.Table, before) {
		p.compileRoutes(f.Table, t)
	}
	t.problems = slices.Clip(t.routeProblems)
	for _, e := range f.Entries {
		t.needsSNI[e.Name] = slices.ContainsFunc(f.Table.Routers, func(r route.Router) bool {
			at := slices.Contains(r.Entries, e.Name) || len(r.Entries) == 0 && e.Name == route.EntryHTTPS
			return r.Protocol == route.TCP && at && (r.TLS != nil || e.TLS)
		})
	}
	for _, c := range f.Challenges {
		t.challenges[c.Token] = c.Answer
	}
	for _, name := range f.Ordering {
		t.ordering[name] = true
	}
	t.validating = make(map[string]bool, len(f.Validating))
	for _, name := range f.Validating {
		t.validating[name] = true
	}
	t.setCertificates(f.Certificates, before)
	return t
}

// hasSameRoutes reports whether next routes requests like the previous table, apart from backends.
func (p *process) hasSameRoutes(next route.Table, before *routingTable) bool {
	if !reflect.DeepEqual(p.lastConfig.Table.Routers, next.Routers) || !reflect.DeepEqual(p.lastConfig.Table.Middlewares, next.Middlewares) {
		return false
	}
	for _, l := range before.routes {
		if p.pools[l.Service] != l.pool {
			return false
		}
	}
	return true
}

// compileRoutes builds the matcher and the handlers of all routers.
func (p *process) compileRoutes(next route.Table, t *routingTable) {
	t.matcher, t.routeProblems = p.rules.Compile(next)
	t.routes, t.matchesHostRegexp = make(map[string]*compiledRoute, len(next.Routers)), next.HostRegexpMatcher()
	proxies := map[*backendPool]http.Handler{}
	for i := range next.Routers {
		r := &next.Routers[i]
		pool := p.pools[r.Service]
		if pool == nil {
			pool = newBackendPool(r.Service)
		}
		if p.routeStats[r.Name] == nil {
			p.routeStats[r.Name] = new(requestStats)
		}
		l := &compiledRoute{Router: r, pool: pool, stats: p.routeStats[r.Name]}
		if r.Protocol == route.HTTP {
			if proxies[pool] == nil {
				proxies[pool] = p.newReverseProxy(pool)
			}
			handler, err := p.wrapMiddlewares(next, r.Name, r.Middlewares, proxies[pool], 0)
			if err != nil {
				t.routeProblems = append(t.routeProblems, route.Problem{Place: r.Name, Text: err.Error() + ": all requests are rejected", Severe: true})
			}
			l.handler = handler
		} else {
			l.tcpMiddlewares = p.tcpMiddlewares(next, r.Name, r.Middlewares, 0)
		}
		t.routes[r.Name] = l
	}
	maps.DeleteFunc(p.routeStats, func(name string, _ *requestStats) bool { return t.routes[name] == nil })
	pruneLimiters(p.rateLimiters, t)
	pruneLimiters(p.inflightLimiters, t)
}

// pruneLimiters deletes the middleware state of routers that no longer exist.
func pruneLimiters[T any](all map[string]T, t *routingTable) {
	for key := range all {
		if router, _, _ := strings.Cut(key, "\n"); t.routes[router] == nil {
			delete(all, key)
		}
	}
}
