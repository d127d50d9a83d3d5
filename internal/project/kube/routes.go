// This file turns the routes of all kinds into the tags of the ingress.

package kube

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	ingress "github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/hclblock"
	"github.com/cluster/cluster/internal/text/lazy"
)

// route is an HTTP router of the ingress.
type route struct {
	object   *Object
	uses     []Ref // the route's object, and its middlewares
	name     string
	hosts    []string // those in its rule
	anyHost  bool     // it may match others too
	prefix   string   // of all paths that it matches; "" if that is not known
	rule     string
	priority int
	tls      bool
	scheme   string
	// controller decides about the scheme if it is "".
	controller controller
	options    map[string]string // of the router
	balancer   map[string]string // options of its load balancer

	explicitPriority bool // see DeclaredRoute
	// redirectOnly marks Traefik's idiom for a redirect to HTTPS. It is not a DeclaredRoute, because the ingress
	// redirects by itself the HTTP requests that no route matches.
	redirectOnly bool

	middlewares []middleware
	items       map[string]project.Item // that its middlewares need in the job's variable
	tooNew      *field                  // see needNewIngress
	redirects   bool                    // its last middleware responds to all requests, so it needs no backend
	// variant marks a route that an object has besides those of its rules. It is numbered separately, so that
	// the other routers keep the names that they have in the jobs of earlier versions.
	variant string
	// blocked means that the route lacks a protection or a backend, so its requests must be denied.
	blocked bool
	invalid bool // it has no usable rule

	port servicePort
}

// controller is what would serve a route in Kubernetes.
type controller uint8

const (
	otherController   controller = iota
	defaultController            // of an Ingress without a class
	traefikIngress
	traefikCRD
)

// middleware has the options of a middleware, such as stripprefix.prefixes.
type middleware map[string]string

func (m middleware) restrictsClients() bool {
	for option := range m {
		kind, _, _ := strings.Cut(strings.ToLower(option), ".")
		if ingress.ControlsAccess(kind) {
			return true
		}
	}
	return false
}

// lacksProtection reports a protection that the route cannot get, and blocks it unless that is accepted.
func (r *route) lacksProtection(f field, format string, args ...any) {
	f.ignore()
	consequence := "the route is left out"
	if r.blocked = r.blocked || !f.object.Accepted; f.object.Accepted {
		consequence = "the route is served without it"
	}
	cause, advice := cutAdvice(format, args...)
	f.report(Unprotected, "%s, so %s: %s", cause, consequence, advice)
}

func cutAdvice(format string, args ...any) (cause, advice string) {
	cause, advice, _ = strings.Cut(fmt.Sprintf(format, args...), ": ")
	return cause, advice
}

// canUse reports whether all ingress nodes know a setting that a route works without, and warns otherwise.
func (t *translator) canUse(f field) bool {
	if t.Cluster.hasOlderNodes() {
		f.warn("this needs a later version than 0.4.0 on all agents: upgrade them, and apply it again")
	}
	return !t.Cluster.hasOlderNodes()
}

var hostShape = lazy.Regexp(`^(\*\.)?[a-zA-Z0-9]([-a-zA-Z0-9.]*[a-zA-Z0-9])?$`)

func readHost(f field) string {
	host := f.str()
	if host != "" && !hostShape().MatchString(host) {
		f.report(Missing, "expected a host name such as shop.example.org or *.example.org, so the route is left out")
	}
	return host
}

type pathType uint8

const (
	segmentPrefix pathType = iota // /api matches /api/v1, but not /apiary
	stringPrefix
	exactPath
	regexpPath   // must match the whole path
	regexpPrefix // must match its start, in any case
	regexpSearch // can match any part
)

// matcher returns a matcher of a rule. ok is false if an argument cannot be quoted.
func matcher(name string, args ...string) (_ string, ok bool) {
	return name + "(`" + strings.Join(args, "`, `") + "`)", !strings.Contains(strings.Join(args, ""), "`")
}

// All kinds of route share one scale of priorities. It follows the length of the rule that Traefik would
// write, but puts exact hosts above wildcards, and those above routes without a host, as Kubernetes does.
const (
	wildcardHostPriority = 1_000_000
	exactHostPriority    = 2_000_000
	priorityPerByte      = 100 // leaves room to order paths of the same length
	hostRuleLength       = len("Host(``) && PathPrefix(``)")
)

// traefikPriority converts a priority of Traefik, and keeps their order. One that no Ingress with a host
// would have there stays as it is, so that a catch-all does not outrank other jobs' routes.
func traefikPriority(p int) int {
	if p <= hostRuleLength {
		return p
	}
	return exactHostPriority + priorityPerByte*min(p, 20_000_000)
}

func hostRule(host string) string { return "Host(`" + host + "`)" }

// readPriority returns a priority of Traefik, which can be negative, or 0.
func readPriority(f field) int { return traefikPriority(f.intIn(0, math.MinInt32, math.MaxInt32)) }

// match sets the rule, and gives it the precedence that it has in Kubernetes: by host, and then by the
// length of the path as written. more are further matchers.
func (r *route) match(f field, host, path string, typ pathType, more ...string) {
	rule, ok := matcher("PathPrefix", path)
	length, tieBreak := len(path), rankOfMatchers(more, host)
	switch prefix := strings.TrimRight(path, "/"); {
	case typ == regexpPath || typ == regexpSearch || typ == regexpPrefix && path != "/":
		pattern := map[pathType]string{regexpPath: "^(?:" + path + ")$", regexpPrefix: "(?i)^" + path, regexpSearch: path}[typ]
		if _, err := regexp.Compile(pattern); err != nil {
			r.invalid = true
			f.report(Missing, "the path is not a regular expression in RE2 syntax, which has no lookahead, so the route is left out: rewrite it")
		}
		if rule, ok = matcher("PathRegexp", pattern); regexp.QuoteMeta(path) == path {
			tieBreak++
		}
	case strings.ContainsAny(path, "{}") || !strings.HasPrefix(path, "/"):
		ok = false
	case typ == exactPath:
		rule, ok = matcher("Path", path)
		length++
	case typ == segmentPrefix && prefix != "":
		rule, length = "(Path(`"+prefix+"`) || PathPrefix(`"+prefix+"/`))", len(prefix)
	}
	if !ok {
		f.report(Missing, "the path must start with / and have no braces or backticks, so the route is left out")
	}
	r.invalid = r.invalid || !ok || host != "" && !hostShape().MatchString(host)
	r.hosts, r.anyHost, r.rule = strings.Fields(host), host == "", strings.Join(append([]string{rule}, more...), " && ")
	if r.prefix = ""; typ != regexpPath && typ != regexpPrefix && typ != regexpSearch {
		r.prefix = strings.TrimRight(path, "/")
	}
	switch {
	case strings.HasPrefix(host, "*"):
		r.priority = wildcardHostPriority + priorityPerByte*length
	case host != "":
		r.priority = traefikPriority(hostRuleLength + len(host) + length)
	case length > 1:
		r.priority = len("PathPrefix(``)") + length
	default:
		r.priority = 2 // only a default backend is lower
	}
	if r.priority += tieBreak; host != "" {
		r.rule = hostRule(host) + " && " + r.rule
	}
}

// rankOfMatchers orders the matches of HTTPRoutes for one path: by having a method, then by the number of
// headers, and then by that of query parameters. Without a host, priorities have room only for their number.
func rankOfMatchers(matchers []string, host string) int {
	count := func(name string) int {
		return min(6, len(lists.Filter(matchers, func(m string) bool { return strings.HasPrefix(m, name) })))
	}
	if host == "" {
		return len(matchers)
	}
	return 49*count("Method") + 7*count("Header") + count("Query")
}

// maxRoutes limits those of an object.
const maxRoutes = 250

// addRoute leads a copy of an object's route to a Service's port, which is given by its name or number.
func (t *translator) addRoute(r route, name, port field) {
	port.ignore()
	s := t.service(name.required())
	r.uses = append(slices.Clone(r.uses), Ref{Service, name.str()})
	if s == nil {
		name.warn("there is no such Service, so the route has no backend until it is applied")
		t.register(r, name.object, nil)
		return
	}
	i := slices.IndexFunc(s.ports, func(p servicePort) bool {
		return p.protocol == "tcp" && (port.str() == "" || port.str() == p.name || port.str() == strconv.Itoa(p.port))
	})
	switch {
	case s.externalName != "":
		name.warn("a route to a Service of type ExternalName is not supported, so it is left out")
	case s.index != nil:
		name.warn("a route to a Service that selects one pod is not supported, so it is left out: select the whole StatefulSet")
	case i < 0:
		port.warn("%s has no such TCP port, so the route is left out: correct the port", s.ref)
	case slices.ContainsFunc(s.workloads, func(w *workload) bool { return s.ports[i].targetIn(w) != 0 }):
		if len(s.workloads) > 1 && !r.invalid {
			name.warn("%s selects %d workloads, but the ingress sends a route's traffic only to the oldest: narrow its selector", s.ref, len(s.workloads))
		}
		r.port = s.ports[i]
		r.readBackend(name, t.objects[s.ref])
		t.register(r, name.object, s)
		return
	}
	t.register(r, name.object, nil)
}

// readBackend takes the settings that the route's Service and port have. Problems are reported at f.
func (r *route) readBackend(f field, service *Object) {
	annotations := service.Root.Strings("metadata", "annotations")
	balancer := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		value := annotations[key]
		option, isTraefik := strings.CutPrefix(key, traefikPrefix+"service.")
		switch {
		case strings.HasPrefix(key, traefikPrefix+"router."): // Traefik reads these only on an Ingress
		case isProtective(key) && value != "" && value != "false":
			r.lacksProtection(f, "the annotation %.100s of %s is not supported: "+protectionAdvice, key, service.Ref)
		case !isTraefik || r.controller != traefikIngress && r.controller != defaultController:
		case option == "serversscheme":
			r.scheme = value
		case option == "passhostheader" || strings.HasPrefix(option, "sticky."):
			balancer["loadbalancer."+option] = value
		}
	}
	maps.Copy(balancer, r.balancer)
	r.balancer = balancer
	if r.scheme == clientScheme {
		r.scheme = map[bool]string{true: "https"}[r.tls]
	}
	r.scheme = cmp.Or(r.scheme, map[string]string{"https": "https", "kubernetes.io/h2c": "h2c", "grpc": "h2c"}[r.port.appProtocol])
	switch {
	case r.scheme != "" || r.port.port != 443 && !strings.HasPrefix(r.port.name, "https"):
	case r.controller == traefikIngress || r.controller == traefikCRD:
		r.scheme = "https"
	case r.controller == defaultController && r.port.appProtocol == "":
		f.warn("port %d gets plain HTTP, although it looks like an HTTPS port: set its appProtocol to https or http", r.port.port)
	}
}

// wholeHostRule matches the rules that select only by host.
var wholeHostRule = lazy.Regexp("^(Host\\([^)]*\\)|PathPrefix\\(`/`\\)|[\\s&|()])*$")

// register adds a copy of an object's route. s is its backend, or nil if that has no pods.
//
// A blocked route must not leave its requests to a broader one. If it covers only part of a host, another
// namespace may serve the rest, so its backend always denies them. Otherwise, the ingress does, or without
// Cluster.KeepsRoutes the jobs of the broader routes.
func (t *translator) register(r route, o *Object, s *service) {
	counter := Ref{o.Kind, o.Name + r.variant}
	if t.routeCounts[counter]++; t.routeCounts[counter] > maxRoutes {
		t.root(o).ignore()
		t.root(o).fail("its hosts and paths make more than %d routes: split it", maxRoutes)
		return
	}
	hosts := r.hosts
	if len(hosts) == 0 {
		hosts = []string{"*"}
	}
	t.result.Endpoints[o.Ref] = lists.AppendUnique(t.result.Endpoints[o.Ref], hosts...)
	r.name = fmt.Sprintf("%s-%s-%d", dnsLabel(o.Name, 40), shortHash(t.Namespace+"/"+counter.String()), t.routeCounts[counter])
	r.object, r.uses, r.blocked = o, append(slices.Clone(r.uses), o.Ref), r.blocked || s == nil && !r.redirects
	for _, ref := range r.uses {
		if ref.Kind == Secret || ref.Kind == ConfigMap {
			t.result.RouteUsers[ref] = lists.AppendUnique(t.result.RouteUsers[ref], o)
		}
		if ref.Kind != Service && (r.blocked || slices.ContainsFunc(r.middlewares, middleware.restrictsClients)) {
			t.result.Protects[ref] = true
		}
	}
	switch {
	case r.invalid:
	case s == nil || r.blocked && wholeHostRule().MatchString(r.rule):
		t.unserved = append(t.unserved, &r)
	default:
		t.routes[s.ref.Name] = append(t.routes[s.ref.Name], &r)
	}
}

// ingressRoutes registers a service for each port that routes lead to.
func (b *jobBuilder) ingressRoutes() {
	byPort, denied := map[int][]*route{}, map[*route]bool{}
	for _, s := range b.services {
		if len(b.routes[s.ref.Name]) == 0 || !slices.Contains(s.workloads, b.workload) {
			continue
		}
		for _, r := range b.routes[s.ref.Name] {
			b.useRoute(r)
			port := r.port.targetIn(b.workload)
			if port == 0 {
				continue
			}
			if !r.blocked {
				maps.Copy(b.job.Items, r.items)
				if r.tooNew != nil && !r.object.Applied { // of a stored object, only a job's problems are reported
					r.reportTooNew()
				}
			}
			byPort[port], b.job.Hosts = append(byPort[port], r), lists.AppendUnique(b.job.Hosts, r.hosts...)
			for _, other := range b.unserved {
				if !denied[other] && !r.blocked && r.priority < other.priority && r.overlaps(other) {
					// The job follows the route in any case, because an earlier version may deny it.
					if denied[other] = true; b.needsDenial(other) && (!b.Cluster.KeepsRoutes || other.redirectOnly) {
						byPort[port] = append(byPort[port], other)
					}
				}
			}
		}
	}
	for _, port := range slices.Sorted(maps.Keys(byPort)) {
		service := b.group.Block("service").Put("name", dnsLabel(b.job.ID, 63)).Put("port", strconv.Itoa(port))
		if b.usesHostNetwork() {
			service.Put("address", hclblock.Reference("attr.unique.network.ip-address"))
		}
		var tags []string
		explicit := slices.ContainsFunc(byPort[port], func(r *route) bool { return r.scheme != "" || len(r.balancer) > 0 })
		for _, r := range byPort[port] {
			tags = append(tags, r.tags(explicit)...)
		}
		service.Put("tags", tags)
	}
}

func (b *jobBuilder) useRoute(r *route) {
	for _, ref := range r.uses {
		b.use(ref)
	}
}

// needsDenial reports whether an unserved route would get any request. It gets none if another route has
// the same rule, and denying them could then hide that route.
func (b *jobBuilder) needsDenial(unserved *route) bool {
	b.useRoute(unserved)
	needed := true
	for _, routes := range b.routes {
		for _, r := range routes {
			if r.rule == unserved.rule && r.priority >= unserved.priority && r.overlaps(unserved) {
				b.useRoute(r)
				needed = false
			}
		}
	}
	return needed
}

// overlaps reports whether two routes may match the same request.
func (r *route) overlaps(other *route) bool {
	entryPoints := func(r *route) []string { return strings.Fields(strings.ReplaceAll(r.options["entrypoints"], ",", " ")) }
	mine, others := entryPoints(r), entryPoints(other)
	if len(mine) > 0 && len(others) > 0 && !slices.ContainsFunc(mine, func(name string) bool { return slices.Contains(others, name) }) {
		return false
	}
	if !strings.HasPrefix(r.prefix, other.prefix) && !strings.HasPrefix(other.prefix, r.prefix) {
		return false
	}
	return r.anyHost || other.anyHost || slices.ContainsFunc(r.hosts, func(a string) bool {
		return slices.ContainsFunc(other.hosts, func(b string) bool { return coversHost(a, b) || coversHost(b, a) })
	})
}

// coversHost reports whether a host name, which can start with "*.", includes another.
func coversHost(pattern, host string) bool {
	pattern, host = strings.ToLower(pattern), strings.ToLower(host)
	suffix, isWildcard := strings.CutPrefix(pattern, "*")
	return pattern == host || isWildcard && strings.HasSuffix(host, suffix)
}

// denyAll admits only an address that no client has.
var denyAll = middleware{"ipallowlist.sourcerange": "0.0.0.0/32"}

// tags makes a blocked route deny all requests. With ownBalancer, the route defines its load balancer. A
// router that names none would take that of another route to the same port.
func (r route) tags(ownBalancer bool) (all []string) {
	if r.blocked {
		r.middlewares = []middleware{denyAll}
	}
	add := func(section, name string, options map[string]string) {
		for _, key := range slices.Sorted(maps.Keys(options)) {
			if options[key] != "" || section == "middlewares" {
				all = append(all, fmt.Sprintf("traefik.http.%s.%s.%s=%s", section, name, key, options[key]))
			}
		}
	}
	var names []string
	for i, m := range r.middlewares {
		names = append(names, r.name+"-"+strconv.Itoa(i+1))
		add("middlewares", names[i], m)
	}
	router := map[string]string{"rule": r.rule, "priority": strconv.Itoa(r.priority), "middlewares": strings.Join(names, ",")}
	maps.Copy(router, r.options)
	if r.tls {
		router["tls"] = "true"
	}
	if ownBalancer {
		router["service"] = r.name
		add("services", r.name, r.balancer)
		add("services", r.name, map[string]string{"loadbalancer.server.scheme": cmp.Or(r.scheme, "http")})
	}
	add("routers", r.name, router)
	return all
}

// isInternalName reports whether the name of a gateway, a class or an address pool says that it is not public.
func isInternalName(name string) bool {
	return slices.ContainsFunc([]string{"internal", "private", "tailscale"}, func(word string) bool { return strings.Contains(name, word) })
}

// warnIfInternal warns of a gateway or an ingress class that is not public.
func warnIfInternal(f field, name string) {
	if f.ignore(); isInternalName(name) {
		f.warn("one ingress serves all routes, so any client that reaches it can use this one: if it is public, add a Middleware with ipAllowList")
	}
}

// warnOfCertificate explains that a route does not use the certificate in a Secret.
func warnOfCertificate(secretName field) {
	secretName.noEffect("the ingress gets its certificates by ACME or from the cluster's CA: see the guide to TLS certificates")
}
