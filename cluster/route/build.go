// This file builds the ingress routing table, and resolves conflicts between routes.

package route

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// standardEntries has the entry points of every ingress, by each name that tags can use.
var standardEntries = map[string]string{"web": EntryHTTP, "websecure": EntryHTTPS, EntryHTTP: EntryHTTP, EntryHTTPS: EntryHTTPS, "80": EntryHTTP, "443": EntryHTTPS}

// IsStandardEntry reports whether tags use the name for the entry point http or https.
func IsStandardEntry(name string) bool { return standardEntries[name] != "" }

// BuildTable builds the routing table from the parsed tags of all services. A service can refer to the
// services and middlewares of others. entries lists the ingress's entry points besides http and
// https, as "pg" or "pg:5432"; tags can also refer to them by port. A caller that does not know
// them passes AnyEntry. If two jobs claim the same route, the older one wins, and both get a
// Problem.
func BuildTable(parts []ServiceRoutes, entries []string) (Table, []Problem) {
	routers := 0
	for i := range parts {
		routers += len(parts[i].routers)
	}
	j := &tableBuilder{
		bindings:     make([]binding, 0, routers),
		table:        Table{Services: map[string]Service{}, Middlewares: map[string]Middleware{}},
		parts:        slices.Clone(parts),
		entries:      maps.Clone(standardEntries),
		owners:       make(map[claim]*routerDef, 2*routers),
		names:        make(map[string]int, routers),
		middlewares:  map[string][]*ServiceRoutes{},
		serviceParts: make(map[string][]*ServiceRoutes, len(parts)),
	}
	j.table.Routers = slices.Grow(j.table.Routers, routers)
	for _, entry := range entries {
		name, port, _ := strings.Cut(entry, ":")
		j.entries[strings.ToLower(name)] = name
		if port, _, _ = strings.Cut(port, "/"); port != "" {
			j.entries[port] = name
		}
	}
	slices.SortFunc(j.parts, func(a, b ServiceRoutes) int {
		return cmp.Or(cmp.Compare(a.offer.Age, b.offer.Age), a.offer.Origin.compare(b.offer.Origin), // within one service, the part with the most endpoints goes first
			compareCanary(a.canary, b.canary), cmp.Compare(len(b.offer.Endpoints), len(a.offer.Endpoints)), slices.Compare(a.offer.Tags, b.offer.Tags))
	})
	var unavailable []ServiceRoutes
	j.parts, unavailable = splitUnavailable(j.parts)
	for i := range j.parts {
		j.indexPart(&j.parts[i])
	}
	for i := range j.parts {
		for k := range j.parts[i].routers {
			j.addRouter(&j.parts[i], &j.parts[i].routers[k])
		}
	}
	j.checkPostgresPort()
	j.poolBackends()
	j.restoreIdleRanks()
	j.addUnavailable(unavailable)
	if len(j.table.Routers) == 0 {
		j.table.Routers = nil
	}
	return j.table, j.problems
}

// checkPostgresPort warns about a plain route that shares PostgreSQL's port with TLS routes. The
// ingress must accept a client's SSLRequest before it learns the server name, and so the route.
func (t *tableBuilder) checkPostgresPort() {
	entry := t.entries["5432"]
	usesEntry := func(r Router) bool {
		return r.Protocol == TCP && slices.Contains(r.Entries, entry)
	}
	if entry == "" || !slices.ContainsFunc(t.table.Routers, func(r Router) bool { return usesEntry(r) && r.TLS != nil }) {
		return
	}
	for _, b := range t.bindings {
		if b.index >= 0 && usesEntry(b.router) && b.router.TLS == nil {
			t.addProblem(b.part, -1, false, "the route shares the entry point %q with a TLS route, so PostgreSQL clients are offered TLS: "+
				"if this server has no TLS, connect with sslmode=disable, or give it an entry point of its own", entry)
		}
	}
}

// compareCanary orders a part that is marked as a canary after the others.
func compareCanary(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// ConflictFilter returns a filter for services that could affect the parts, by claiming the same
// route or by being referenced. The filter is fast, and can return false positives.
func ConflictFilter(parts []ServiceRoutes) func(name string, tags []string) bool {
	var words []string // such a service's name or tags contain one of these
	for _, p := range parts {
		for _, a := range p.routers {
			for _, name := range append(slices.Clone(a.Middlewares), a.Service) {
				name, _, _ = strings.Cut(name, "@")
				words = append(words, name)
			}
			for _, at := range indexKeys(a.rule) {
				words = append(words, strings.ToLower(cmp.Or(at.host, at.path, "/")))
			}
		}
	}
	slices.Sort(words)
	words = slices.DeleteFunc(slices.Compact(words), func(word string) bool { return word == "" })
	has := func(text string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return containsFold(word, text) })
	}
	return func(name string, tags []string) bool { return has(name) || slices.ContainsFunc(tags, has) }
}

// containsFold reports whether text contains the lowercase word, ignoring case.
func containsFold(word, text string) bool {
	for i := 0; i+len(word) <= len(text); i++ {
		if c := text[i]; (c == word[0] || c|0x20 == word[0]) && strings.EqualFold(text[i:i+len(word)], word) {
			return true
		}
	}
	return false
}

// indexPart indexes the definitions that other services can refer to.
func (t *tableBuilder) indexPart(p *ServiceRoutes) {
	for _, m := range p.middlewares {
		key := m.protocol + " " + m.name
		t.middlewares[key] = append(t.middlewares[key], p)
	}
	if !p.Served() {
		return
	}
	key := p.offer.Namespace + " " + strings.ToLower(p.offer.From)
	t.serviceParts[key] = append(t.serviceParts[key], p)
	for _, s := range p.services {
		if key := p.offer.Namespace + " " + s.name; !s.private {
			t.serviceParts[key] = append(t.serviceParts[key], p)
		}
	}
}

func (o Origin) compare(p Origin) int {
	return cmp.Or(cmp.Compare(o.Namespace, p.Namespace), cmp.Compare(o.Job, p.Job), cmp.Compare(o.From, p.From))
}

type tableBuilder struct {
	table        Table
	problems     []Problem
	parts        []ServiceRoutes
	entries      map[string]string      // by every name that tags can use
	inner        map[innerPort]Endpoint // built on first use
	owners       map[claim]*routerDef
	names        map[string]int              // index in the table by router name
	middlewares  map[string][]*ServiceRoutes // defining parts, by protocol and name
	serviceParts map[string][]*ServiceRoutes // parts that define or are a service, by namespace and name
	bindings     []binding
	chain        []string // stack of middlewares being resolved, to detect cycles
}

// innerPort is a port in an allocation's network.
type innerPort struct {
	alloc string
	port  uint16
}

// claim is the traffic that one router owns: everything on an entry point that matches one case of
// its rule.
type claim struct{ protocol, entry, when string }

// addProblem adds a problem about the service's tag at that index, or about no tag for -1.
func (t *tableBuilder) addProblem(p *ServiceRoutes, at int, severe bool, text string, values ...any) {
	t.problems = append(t.problems, Problem{Place: describeTag(&p.offer, at), Text: fmt.Sprintf(text, values...), Severe: severe, Tag: at + 1, Origin: p.offer.Origin})
}

// addRouter adds the router to the table.
func (t *tableBuilder) addRouter(p *ServiceRoutes, a *routerDef) {
	r := a.Router
	if !t.resolveEntryPoints(p, a, &r) {
		return
	}
	var found bool
	b := binding{part: p, def: a, cases: a.cases, index: -1}
	if b.backend, b.name, found = t.service(p, a); !found {
		return
	}
	r.Middlewares = nil
	if a.denyAll {
		r.Middlewares = []string{t.denyAll()}
	}
	for i, name := range a.Middlewares {
		if slices.Contains(a.Middlewares[:i], name) {
			continue
		}
		if key := t.middleware(p, a.Protocol, name, a.tagIndex("middlewares")); key != "" && !slices.Contains(r.Middlewares, key) {
			r.Middlewares = append(r.Middlewares, key)
		}
	}
	same := false // another part of the service has added an identical router, which this one joins
	r.Name = uniqueKey(qualified(a.Name, r.Origin), func(name string) bool {
		i, taken := t.names[name]
		same = taken && t.table.Routers[i].Protocol == r.Protocol && t.table.Routers[i].Rule == r.Rule && t.table.Routers[i].Origin == r.Origin &&
			slices.Equal(t.table.Routers[i].Entries, r.Entries)
		return !taken || same
	})
	if !same {
		if !t.claim(p, a, &r, b.cases) {
			return
		}
		b.index, t.names[r.Name] = len(t.table.Routers), len(t.table.Routers)
		t.table.Routers = append(t.table.Routers, r)
	}
	b.router = r
	t.bindings = append(t.bindings, b)
}

// tagIndex returns the index of the tag that set the option, or else that of the rule.
func (d *routerDef) tagIndex(option string) int {
	if at := d.tags.at(option); at >= 0 {
		return at
	}
	return d.tags.at("rule")
}

// resolveEntryPoints sets the router's entry points, and reports whether it can be served.
func (t *tableBuilder) resolveEntryPoints(p *ServiceRoutes, a *routerDef, r *Router) bool {
	var known, unknown []string
	shared := false
	for _, name := range a.Entries {
		entry := t.entries[name]
		if entry == "" && t.entries[AnyEntry] != "" {
			entry = name
		}
		if entry == "" {
			unknown = append(unknown, name)
		} else if a.noRule && (entry == EntryHTTP || entry == EntryHTTPS) { // it would take all their traffic, perhaps only because its rule tag is misspelled
			shared = true
			t.addProblem(p, a.tagIndex("entrypoints"), true, "the route is not served at %q, which all services share: add a rule, such as \"traefik.tcp.routers.%s.rule=HostSNI(`%s.example.org`)\"", name, a.Name, strings.ToLower(p.offer.From))
		} else if !slices.Contains(known, entry) {
			known = append(known, entry)
		}
	}
	slices.Sort(known)
	r.Entries = known
	if len(known) == 0 && len(unknown) > 0 {
		name, port := unknown[0], "…"
		if _, err := strconv.ParseUint(name, 10, 16); err == nil {
			name, port = strings.ToLower(p.offer.From), name
		}
		remedy := fmt.Sprintf("add `entry %q { port = %s }` to a node's own ingress block", name, port)
		if a.Protocol == TCP {
			remedy = fmt.Sprintf("run `cluster ingress enable -tcp %s=%s`, or %s", name, port, remedy)
		}
		t.addProblem(p, a.tagIndex("entrypoints"), true, "the route is not served: the ingress has no entry point %q; %s", unknown[0], remedy)
		return false
	}
	for _, name := range unknown {
		t.addProblem(p, a.tagIndex("entrypoints"), false, "the route is not served at %q: the ingress has no such entry point", name)
	}
	switch {
	case shared && len(known) == 0:
		return false
	case a.Protocol == UDP && len(known) == 0, a.Protocol == TCP && len(known) == 0 && !needsTLS(a.rule):
		t.addProblem(p, a.tags.at("rule"), true, "the route is not served, because it specifies no port: add \"traefik.%s.routers.%s.entrypoints=NAME\", and add `entry \"NAME\" { port = … }` to the ingress configuration", a.Protocol, a.Name)
		return false
	case a.Protocol == HTTP && r.TLS != nil && slices.Equal(known, []string{EntryHTTP}):
		r.Entries = append(r.Entries, EntryHTTPS)
	}
	return true
}

// claim gives the router the cases that no older router owns, and reports whether it got any.
// Earlier routers keep theirs.
func (t *tableBuilder) claim(p *ServiceRoutes, a *routerDef, r *Router, all []string) (some bool) {
	if len(all) == 0 {
		r.Priority, r.Specific = min(r.Priority, 1), false
		t.addProblem(p, a.tags.at("rule"), false, "the rule is too complex to check for conflicts, so other rules take precedence: split it into several routers")
		return true
	}
	lost := map[*routerDef][]string{} // by owner
	var owners []*routerDef
	for _, when := range all {
		for _, entry := range r.entryPoints() {
			at := claim{r.Protocol, entry, when}
			owner := t.owners[at]
			if owner == nil || owner.Origin == r.Origin || a.overrides(r, owner) {
				if some = true; owner == nil {
					t.owners[at] = a
				}
				continue
			}
			r.yieldTo(owner)
			if lost[owner] == nil {
				owners = append(owners, owner)
			}
			if what := cmp.Or(when, "everything"); !slices.Contains(lost[owner], what) {
				lost[owner] = append(lost[owner], what)
			}
		}
	}
	for _, owner := range owners {
		what := strings.Join(lost[owner][:min(len(lost[owner]), maxCasesInProblem)], ", ")
		t.addProblem(p, a.tags.at("rule"), true, "%s is already served by %s, which takes precedence", what, owner.describeFor(r.Origin))
		t.addProblem(t.partOf(owner), owner.tags.at("rule"), false, "%s also claims %s: this route takes precedence", r.describeFor(owner.Origin), what)
	}
	return some
}

// overrides reports whether r, which d defines, is meant to take a claim from its owner.
func (d *routerDef) overrides(r *Router, owner *routerDef) bool {
	return d.explicitPriority && r.Priority > owner.Priority && r.Namespace == owner.Namespace
}

// yieldTo keeps the router from outranking an older one.
func (r *Router) yieldTo(owner *routerDef) {
	r.Priority, r.Specific = min(r.Priority, owner.Priority), r.Specific && owner.Specific
}

func (t *tableBuilder) isFreeName(router string) bool {
	_, taken := t.names[router]
	return !taken
}

// maxCasesInProblem limits the cases of a rule that a problem lists.
const maxCasesInProblem = 5

// describeFor describes the service in a problem for another one. An empty job name means that the
// reader may not see it.
func (o Origin) describeFor(other Origin) string {
	switch {
	case o.Job == "":
		return "a service in another namespace"
	case o.Namespace != other.Namespace:
		return fmt.Sprintf("service %q of job %q in namespace %q", o.From, o.Job, o.Namespace)
	case o.Job != other.Job:
		return fmt.Sprintf("service %q of job %q", o.From, o.Job)
	}
	return fmt.Sprintf("service %q of the same job", o.From)
}

func (t *tableBuilder) partOf(a *routerDef) *ServiceRoutes {
	for i := range t.parts {
		if p := &t.parts[i]; p.offer.Origin == a.Origin {
			return p
		}
	}
	return &ServiceRoutes{}
}

// claimKeys returns the cases of a rule in a canonical form, equal for equivalent rules.
func claimKeys(rule expr) []string {
	var all []string
	for _, one := range disjunctiveCases(rule) {
		var parts []string
		for _, m := range one {
			if text := m.String(); text != "PathPrefix(`/`)" && text != "Host(`*`)" && text != "HostSNI(`*`)" {
				parts = append(parts, text)
			}
		}
		slices.Sort(parts)
		all = append(all, strings.Join(slices.Compact(parts), " && "))
	}
	return all
}

// service returns the backend that gets the router's requests, and its preferred key.
func (t *tableBuilder) service(p *ServiceRoutes, a *routerDef) (backend Service, key string, found bool) {
	name, from, _ := strings.Cut(a.Service, "@")
	if from == "internal" {
		t.addProblem(p, a.tagIndex("service"), true, "the route is not served: %q is a Traefik internal service; `cluster ingress status` shows the state of the ingress", a.Service)
		return Service{}, "", false
	}
	s, own := p.findService(a.Protocol, name, a.Name)
	if !own {
		if backend, key, found = t.namedBackend(p.offer.Namespace, a.Protocol, name); found {
			return backend, key, true
		}
		t.addProblem(p, a.tagIndex("service"), false, "service %q does not exist: requests go to the service with this tag", name)
		s, _ = p.findService(a.Protocol, "", a.Name)
	}
	backend, key = t.backend(p, s)
	return backend, key, true
}

// findService returns the tags' definition of the named service, or nil if they define nothing for
// it. The name "" is for a router that names no service.
func (r *ServiceRoutes) findService(protocol, name, router string) (s *serviceDef, found bool) {
	var public []*serviceDef
	for i := range r.services {
		if s := &r.services[i]; s.protocol == protocol {
			if s.name == name {
				return s, true
			}
			if !s.private {
				public = append(public, s)
			}
		}
	}
	if name != "" && name != strings.ToLower(r.offer.From) {
		return nil, false
	}
	for _, like := range []string{router, strings.ToLower(r.offer.From)} {
		for _, s := range public {
			if s.name == like {
				return s, true
			}
		}
	}
	if len(public) > 0 {
		return public[0], true
	}
	return nil, true
}

// innerEndpoint returns the endpoint for a port in an allocation's network.
func (t *tableBuilder) innerEndpoint(at innerPort) (e Endpoint, found bool) {
	if t.inner == nil {
		t.inner = map[innerPort]Endpoint{}
		for i := range t.parts {
			for _, e := range t.parts[i].offer.Endpoints {
				if e.Inner != 0 {
					t.inner[innerPort{e.ID, e.Inner}] = e
				}
			}
		}
	}
	e, found = t.inner[at]
	return e, found
}

// endpoints returns the backends for the service definition.
func (t *tableBuilder) endpoints(p *ServiceRoutes, s *serviceDef) []Endpoint {
	all := slices.Clone(p.offer.Endpoints)
	if s == nil {
		return all
	}
	if s.fixedEndpoint.Address.IsValid() {
		return []Endpoint{s.fixedEndpoint}
	}
	lost := false
	for i := range all {
		e := &all[i]
		e.Weight = s.weight
		if s.port == 0 || s.port == e.Address.Port() || s.port == e.Inner {
			continue
		}
		if other, found := t.innerEndpoint(innerPort{e.ID, s.port}); found {
			e.Address, e.Inner = other.Address, other.Inner
		} else if e.Inner == 0 {
			e.Address = netip.AddrPortFrom(e.Address.Addr(), s.port)
		} else {
			lost = true
		}
	}
	if lost {
		t.addProblem(p, s.tags.at("loadbalancer.server.port"), false, "no service in the group registers port %d: requests go to the port of service %q", s.port, p.offer.From)
	}
	return all
}

// denyAll returns the key of the middleware that denies all requests.
func (t *tableBuilder) denyAll() string {
	t.table.Middlewares["closed"] = Middleware{AllowFrom: &AllowFrom{Status: 503}}
	return "closed"
}

// middleware resolves a middleware name for a service, adds it to the table and returns its key, or
// "" if it has no effect. An undefined middleware denies all requests.
func (t *tableBuilder) middleware(p *ServiceRoutes, protocol, name string, at int) string {
	name, _, _ = strings.Cut(name, "@")
	of, m := t.findMiddleware(p, protocol, name)
	if m == nil {
		t.addProblem(p, at, true, "middleware %q is not defined, so all requests are denied: add \"traefik.%s.middlewares.%s.…\" to the tags of this or another service", name, protocol, name)
		return t.denyAll()
	}
	key := qualified(name, of.offer.Origin)
	if protocol != HTTP {
		key += "/" + protocol
	}
	if slices.Contains(t.chain, key) || len(t.chain) > maxDepth {
		t.addProblem(p, at, true, "middleware %q refers to itself, so all requests are denied", name)
		return t.denyAll()
	}
	t.chain = append(t.chain, key)
	defer func() { t.chain = t.chain[:len(t.chain)-1] }()
	var made []string
	for _, piece := range m.parts {
		one := piece.Middleware
		switch {
		case piece.denyAll:
			made = append(made, t.denyAll())
			continue
		case one.Chain != nil:
			for _, inner := range one.Chain {
				if key := t.middleware(of, protocol, inner, piece.first.index); key != "" {
					made = append(made, key)
				}
			}
			continue
		case reflect.ValueOf(one).IsZero():
			continue
		}
		own := key
		if len(m.parts) > 1 {
			own += "/" + piece.kind
		}
		made = append(made, t.addMiddleware(own, one))
	}
	switch len(made) {
	case 0:
		return ""
	case 1:
		return made[0]
	}
	return t.addMiddleware(key, Middleware{Chain: made})
}

// addMiddleware adds the middleware to the table under the key, or a variant if that is taken.
func (t *tableBuilder) addMiddleware(key string, m Middleware) string {
	key = uniqueKey(key, func(key string) bool {
		before, taken := t.table.Middlewares[key]
		return !taken || reflect.DeepEqual(before, m)
	})
	t.table.Middlewares[key] = m
	return key
}

// findMiddleware returns the nearest middleware with the name: the service's own, then one of its
// job, of its namespace, or any other.
func (t *tableBuilder) findMiddleware(p *ServiceRoutes, protocol, name string) (*ServiceRoutes, *middlewareDef) {
	for _, near := range []func(Origin) bool{
		func(Origin) bool { return false },
		func(o Origin) bool { return o.Namespace == p.offer.Namespace && o.Job == p.offer.Job },
		func(o Origin) bool { return o.Namespace == p.offer.Namespace },
		func(Origin) bool { return true },
	} {
		for _, of := range t.middlewares[protocol+" "+name] {
			if of != p && !near(of.offer.Origin) {
				continue
			}
			for k := range of.middlewares {
				if m := &of.middlewares[k]; m.protocol == protocol && m.name == name {
					return of, m
				}
			}
		}
	}
	return nil, nil
}

// qualified makes a name from a job's tags unique across jobs.
func qualified(name string, o Origin) string {
	name += "@" + o.Job
	if o.Namespace != cluster.DefaultNamespace {
		name += "@" + o.Namespace
	}
	return name
}

// uniqueKey returns the key, or its first numbered variant that is free.
func uniqueKey(key string, free func(string) bool) string {
	for n, base := 2, key; !free(key); n++ {
		key = fmt.Sprintf("%s~%d", base, n)
	}
	return key
}

// Hosts returns the sorted, lowercase names that the ingress needs certificates for. Some can start
// with "*.".
func (t Table) Hosts() []string {
	names, _ := t.CertificateSubjects()
	return names
}

// CertificateSubjects returns the result of [Table.Hosts], and the sorted IP addresses that routes
// use as their host if they request HTTPS explicitly. Other routes for an address stay on plain HTTP,
// which a certificate would redirect.
func (t Table) CertificateSubjects() (hosts []string, addrs []netip.Addr) {
	return new(RuleCache).CertificateSubjects(t)
}

// CertificateSubjects is like [Table.CertificateSubjects], but parses only new rules.
func (c *RuleCache) CertificateSubjects(t Table) (hosts []string, addrs []netip.Addr) {
	for i, rule := range c.rulesOf(t) {
		r := &t.Routers[i]
		if r.Protocol == UDP || !slices.Contains(r.entryPoints(), EntryHTTPS) && r.TLS == nil || r.TLS != nil && r.TLS.Passthrough {
			continue
		}
		names := rule.hosts
		if r.TLS != nil && len(r.TLS.Names) > 0 {
			names = slices.Concat(names, r.TLS.Names)
		}
		for _, name := range names {
			if addr, ok := parseHostAddr(name); ok {
				if r.TLS != nil || len(r.Entries) > 0 {
					addrs = append(addrs, addr.Unmap())
				}
			} else if strings.Contains(name, ".") {
				hosts = append(hosts, name)
			}
		}
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	slices.Sort(hosts)
	return slices.Compact(hosts), slices.Compact(addrs)
}

// parseHostAddr parses a host that is an IP address. It spares most names the cost of an error.
func parseHostAddr(host string) (netip.Addr, bool) {
	if host != "" && isLetter(host[len(host)-1]) && !strings.Contains(host, ":") {
		return netip.Addr{}, false
	}
	addr, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return addr, err == nil
}

// HostRegexpMatcher returns a function that reports whether a lowercase TLS server name matches a
// HostRegexp rule.
func (t Table) HostRegexpMatcher() func(name string) bool {
	var all []expr
	for _, r := range t.Routers {
		if r.Protocol != HTTP || !slices.Contains(r.entryPoints(), EntryHTTPS) && r.TLS == nil || !strings.Contains(strings.ToLower(r.Rule), "regexp") {
			continue
		}
		if rule, _, fault := parse(r.Protocol, r.Rule); fault == nil {
			all = append(all, hostExpressions(rule)...)
		}
	}
	return func(name string) bool {
		return slices.ContainsFunc(all, func(e expr) bool { return e.test(&matchInput{host: name}) })
	}
}

// hostExpressions returns the HostRegexp matchers of a rule.
func hostExpressions(e expr) (all []expr) {
	if e.op == opMatch && e.name == "HostRegexp" {
		return []expr{e}
	}
	if e.op != opNot {
		for _, part := range e.of {
			all = append(all, hostExpressions(part)...)
		}
	}
	return all
}

// ruleHosts returns the hosts that a rule names.
func ruleHosts(e expr) []string {
	if e.op == opNot {
		return nil
	}
	var all []string
	if (e.name == "Host" || e.name == "HostSNI") && e.args[0] != "*" {
		all = append(all, e.args[0])
	}
	for _, part := range e.of {
		all = append(all, ruleHosts(part)...)
	}
	return all
}
