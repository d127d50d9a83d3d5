package route

import (
	"cmp"
	"slices"
	"strings"
)

// Routes from ingress.* and urlprefix- tags have no rule that a user wrote, so the length of their
// generated rule means nothing. Among them the most specific match wins: an exact host before a
// wildcard before any host, and then the longest path. Against a Traefik rule, that match competes
// with the length of the equivalent rule.

// equivalentLength is the length of the shortest Traefik rule for the host and the path prefix.
func equivalentLength(host, path string) int {
	const hostRule, pathRule, and = len("Host(``)"), len("PathPrefix(``)"), len(" && ")
	path = strings.TrimSuffix(path, "/")
	switch {
	case host == "":
		return pathRule + max(len(path), 1)
	case path == "":
		return hostRule + len(host)
	}
	return hostRule + len(host) + and + pathRule + len(path)
}

// addSpecific indexes a Specific router. Routers with the same host and path are ordered by age.
func (r *routerIndex) addSpecific(c *candidate, keys []indexKey) {
	if r.specific == nil {
		r.specific = newRouterIndex(0)
	}
	for i := range keys {
		if keys[i].path == "/" {
			keys[i].path = ""
		}
	}
	r.specific.add(c, keys)
}

// compareAge orders routers by the age of their jobs, and within a job as usual.
func compareAge(a, b *candidate) int {
	return cmp.Or(cmp.Compare(a.router.Age, b.router.Age), cmp.Compare(a.rank, b.rank))
}

// mostSpecific returns the router that matches most specifically and its priority for this call,
// or nil.
func (r *routerIndex) mostSpecific(c *matchInput) (*Router, int) {
	if r == nil {
		return nil, 0
	}
	_, above, _ := strings.Cut(c.host, ".")
	for _, at := range [...]indexKey{{host: c.host}, {host: above, wildcard: true}, {}} {
		for _, length := range slices.Backward(r.lengths[at]) {
			if length > len(c.path) {
				continue
			}
			var best *candidate
			for _, one := range r.lists[indexKey{at.host, at.wildcard, c.path[:length]}] {
				if (best == nil || compareAge(one, best) < 0) && one.rule.matches(c) {
					best = one
				}
			}
			if best != nil {
				return best.router, max(best.router.Priority, equivalentLength(at.host, c.path[:length]))
			}
		}
	}
	return nil, 0
}

// find returns the best router whose rule matches, or nil.
func (r *routerIndex) find(c *matchInput) *Router {
	if r == nil {
		return nil
	}
	ranked := r.highestRanked(c)
	specific, priority := r.specific.mostSpecific(c)
	if specific == nil || ranked == nil {
		return cmp.Or(specific, ranked)
	}
	if cmp.Or(cmp.Compare(priority, ranked.Priority), cmp.Compare(ranked.Age, specific.Age), cmp.Compare(ranked.Name, specific.Name)) > 0 {
		return specific
	}
	return ranked
}
