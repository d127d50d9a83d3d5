// This file keeps the routes that are declared and have no backend, so that they fail closed.

package route

import (
	"slices"
	"strings"
)

// routerIdentity recognizes a router in the tags of different jobs.
type routerIdentity struct{ namespace, protocol, name, rule, entries string }

func (d *routerDef) identity() routerIdentity {
	return routerIdentity{d.Namespace, d.Protocol, d.Name, d.Rule, strings.Join(d.Entries, ",")}
}

// addUnavailable adds the routers of services that are only declared. It runs after all others have
// made their claims. The routers get no middlewares and no endpoints, not even a fixed address or
// those of another service.
func (t *tableBuilder) addUnavailable(parts []ServiceRoutes) {
	if len(parts) == 0 {
		return
	}
	served := map[routerIdentity]bool{}
	for i := range t.parts {
		for k := range t.parts[i].routers {
			served[t.parts[i].routers[k].identity()] = true
		}
	}
	for i := range parts {
		p := &parts[i]
		for k := range p.routers {
			a := &p.routers[k]
			r := a.Router
			if served[a.identity()] || !t.resolveEntryPoints(p, a, &r) || !t.keepsRequests(a, &r) {
				continue
			}
			r.Middlewares = nil
			r.Name = uniqueKey(qualified(a.Name, r.Origin), t.isFreeName)
			r.Service = t.addService(&binding{name: r.Name, backend: Service{Origin: r.Origin, Group: p.offer.Group}}, nil)
			t.names[r.Name] = len(t.table.Routers)
			t.table.Routers = append(t.table.Routers, r)
		}
	}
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
			if owner := t.owners[claim{r.Protocol, entry, when}]; owner == nil || len(a.Middlewares) > 0 && a.overrides(r, owner) {
				some = true
			} else {
				r.yieldTo(owner)
			}
		}
	}
	return some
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
