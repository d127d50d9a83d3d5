// This file keeps the routes that are declared and have no backend, so that they fail closed.

package route

import (
	"maps"
	"slices"
	"strings"
)

// NoBackendAge is the Age of a service that has no allocation and cannot be woken. Any running service
// with the same claim takes precedence.
const NoBackendAge = 1<<53 - 1

// routerIdentity recognizes a router in the tags of different jobs.
type routerIdentity struct{ namespace, protocol, name, rule, entries string }

func (d *routerDef) identity() routerIdentity {
	return routerIdentity{d.Namespace, d.Protocol, d.Name, d.Rule, strings.Join(d.Entries, ",")}
}

// addUnavailable adds the routers of services that are only declared. It runs after all others have
// made their claims. The routers get no endpoints, not even a fixed address or those of another
// service. They get no middlewares either, except for the redirects of Kubernetes objects.
func (t *tableBuilder) addUnavailable(parts []ServiceRoutes) {
	if len(parts) == 0 {
		return
	}
	served := map[routerIdentity][]string{} // by these jobs
	for i := range t.parts {
		for k := range t.parts[i].routers {
			a := &t.parts[i].routers[k]
			served[a.identity()] = append(served[a.identity()], a.Job)
		}
	}
	for i := range parts {
		p := &parts[i]
		for k := range p.routers {
			a := &p.routers[k]
			r, jobs := a.Router, served[a.identity()]
			isObject := strings.Contains(a.Job, "/") // KIND/NAME, whose routers are in the jobs of its backends
			if isObject && len(jobs) > 0 || slices.Contains(jobs, a.Job) || !t.resolveEntryPoints(p, a, &r) || !t.keepsRequests(a, &r) {
				continue
			}
			if r.Middlewares = nil; isObject {
				r.Middlewares = t.redirectOf(p, a)
			}
			r.Name = uniqueKey(qualified(a.Name, r.Origin), t.isFreeName)
			r.Service = t.addService(&binding{name: r.Name, backend: Service{Origin: r.Origin, Group: p.offer.Group}}, nil)
			t.names[r.Name] = len(t.table.Routers)
			t.table.Routers = append(t.table.Routers, r)
			t.restoreRank(a, t.names[r.Name])
		}
	}
}

// redirectOf adds the middlewares of a router that ends in a redirect, and returns their keys. It returns
// nil for other routers.
func (t *tableBuilder) redirectOf(p *ServiceRoutes, a *routerDef) (keys []string) {
	var defs []*middlewareDef
	for _, name := range a.Middlewares {
		i := slices.IndexFunc(p.middlewares, func(m middlewareDef) bool { return m.name == name && len(m.parts) == 1 && !m.parts[0].denyAll })
		if i < 0 {
			return nil
		}
		defs = append(defs, &p.middlewares[i])
	}
	if len(defs) == 0 || defs[len(defs)-1].parts[0].RedirectRegex == nil {
		return nil
	}
	for _, m := range defs {
		keys = append(keys, t.addMiddleware(qualified(m.name, a.Origin), m.parts[0].Middleware))
	}
	return keys
}

// keepsRequests ranks an unavailable router below the running ones with the same claim, and reports
// whether any claim is left to it. A router that puts a middleware in front of those by its
// priority stays there, because the middleware may restrict access.
func (t *tableBuilder) keepsRequests(a *routerDef, r *Router) bool {
	if len(a.cases) == 0 { // see claim
		r.Priority, r.Specific = min(r.Priority, 1), false
		return true
	}
	some := false
	for _, when := range a.cases {
		for _, entry := range r.entryPoints() {
			if owner := t.runningOwner(a, entry, when); owner == nil {
				some = true
			} else {
				r.yieldTo(owner)
			}
		}
	}
	return some
}

// runningOwner returns the router that gets one case of a router without a backend, or nil.
func (t *tableBuilder) runningOwner(a *routerDef, entry, when string) *routerDef {
	owner := t.owners[claim{a.Protocol, entry, when}]
	if owner == a || owner != nil && len(a.Middlewares) > 0 && a.overrides(&a.Router, owner) {
		return nil
	}
	return owner
}

// restoreIdleRanks calls restoreRank for the routers with middlewares whose jobs lack allocations.
func (t *tableBuilder) restoreIdleRanks() {
	for _, b := range t.bindings {
		if b.index >= 0 && b.def.Age == NoBackendAge && len(b.def.Middlewares) > 0 {
			t.restoreRank(b.def, b.index)
		}
	}
}

// restoreRank keeps the requests of the router at that index from broader routes, for the cases that no
// running router has taken. It has lost its age with its backends, so with a middleware it wins all ties.
func (t *tableBuilder) restoreRank(a *routerDef, index int) {
	r := t.table.Routers[index]
	if r.Priority, r.Specific = a.Priority, a.Specific; len(a.Middlewares) > 0 {
		r.Age = 0
	} else if old := &t.table.Routers[index]; r.Priority == old.Priority && r.Specific == old.Specific {
		return
	}
	entriesByRule, yielded := map[string][]string{}, len(a.cases) == 0
	for _, entry := range r.entryPoints() {
		kept := slices.DeleteFunc(slices.Clone(a.cases), func(when string) bool { return t.runningOwner(a, entry, when) != nil })
		rule := strings.Join(kept, " || ")
		entriesByRule[rule], yielded = append(entriesByRule[rule], entry), yielded || len(kept) < len(a.cases)
	}
	if !yielded {
		t.table.Routers[index] = r
		return
	}
	for _, rule := range slices.Sorted(maps.Keys(entriesByRule)) {
		if _, _, fault := parse(r.Protocol, rule); fault != nil || rule == "" {
			continue // no case is left, or no rule is broader
		}
		rest := r
		if rest.Rule = rule; len(entriesByRule) > 1 {
			rest.Entries = entriesByRule[rule]
		}
		rest.Name = uniqueKey(strings.Replace(r.Name, "@", "+kept@", 1), t.isFreeName)
		t.names[rest.Name] = len(t.table.Routers)
		t.table.Routers = append(t.table.Routers, rest)
	}
}

// splitUnavailable keeps the order of the parts, and overwrites the slice.
func splitUnavailable(parts []ServiceRoutes) (available, unavailable []ServiceRoutes) {
	for i := range parts {
		if parts[i].offer.Unavailable {
			unavailable = append(unavailable, parts[i])
		}
	}
	return slices.DeleteFunc(parts, func(p ServiceRoutes) bool { return p.offer.Unavailable }), unavailable
}
