package ingress

import (
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster/route"
)

// routingTable is a feed as requests use it. It never changes.
type routingTable struct {
	matcher        *route.Matcher
	routes         map[string]*compiledRoute // by router
	routeProblems  []route.Problem           // of routers and middlewares
	problems       []route.Problem           // all of them
	trustedProxies []netip.Prefix
	needsSNI       map[string]bool // entries at which some TCP router wants to know the name that is asked for by TLS

	matchesHostRegexp func(name string) bool // route.Table.Alike
	onDemandDomains   []string
	ordering          map[string]bool // names whose certificates are under way
	certificates      map[string][]*servedCert
	challengeCerts    map[string]*servedCert // for authorities alone
	parsedCerts       map[string]*servedCert // all of them, by their text
	challenges        map[string]string      // answers, by token

	replaced chan struct{} // closed when there is another
}

// compiledRoute is a router with all that its requests pass.
type compiledRoute struct {
	*route.Router
	handler        http.Handler    // of HTTP
	tcpMiddlewares []tcpMiddleware // of TCP
	pool           *backendPool
	stats          *requestStats
}

// compile makes the table of a feed. Most feeds change endpoints alone: then what requests pass stays as it is.
func (p *process) compile(f Feed, before *routingTable) *routingTable {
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
	t.setCertificates(f.Certificates, before)
	return t
}

// hasSameRoutes reports whether a table leads requests as the one before did, apart from endpoints.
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

// compileRoutes makes what leads requests to services.
func (p *process) compileRoutes(next route.Table, t *routingTable) {
	t.matcher, t.routeProblems = route.Compile(next)
	t.routes, t.matchesHostRegexp = make(map[string]*compiledRoute, len(next.Routers)), next.Alike()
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
			handler, err := p.wrapMiddlewares(next, r.Name, r.Middlewares, p.newReverseProxy(pool), 0)
			if err != nil {
				t.routeProblems = append(t.routeProblems, route.Problem{Place: r.Name, Text: err.Error() + ": all requests are rejected", Severe: true})
			}
			l.handler = handler
		} else {
			l.tcpMiddlewares = p.tcpMiddlewares(next, r.Name, r.Middlewares, 0)
		}
		t.routes[r.Name] = l
	}
	for name := range p.routeStats {
		if t.routes[name] == nil {
			delete(p.routeStats, name)
		}
	}
	pruneLimiters(p.rateLimiters, t)
	pruneLimiters(p.inflightLimiters, t)
}

// pruneLimiters drops what was kept for middlewares of routers that are gone.
func pruneLimiters[T any](all map[string]T, t *routingTable) {
	for key := range all {
		if router, _, _ := strings.Cut(key, "\n"); t.routes[router] == nil {
			delete(all, key)
		}
	}
}
