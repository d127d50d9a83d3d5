// This file finds the host names and paths that a service claims.

package route

import (
	"cmp"
	"slices"
	"strings"
)

// HostClaim is the traffic for a host name on one entry point that one alternative of a rule
// matches. Routes for the same host and path have equal claims, whatever the syntax of their tags.
type HostClaim struct {
	Protocol, Entry string
	Host            string // lowercase; can start with "*."
	Match           string // the alternative, in a canonical form

	path       string // starts all paths that it matches; has no final slash
	onlyPrefix bool   // it has no condition besides the host name and that prefix
}

// Covers reports whether the claim certainly has the requests of a different, narrower one.
func (c HostClaim) Covers(other HostClaim) bool {
	_, parent, _ := strings.Cut(other.Host, ".")
	return c != other && c.onlyPrefix && c.Protocol == other.Protocol && c.Entry == other.Entry &&
		(c.Host == other.Host || c.Host == "*."+parent) && strings.HasPrefix(other.path+"/", c.path+"/")
}

// pathOf returns the fields path and onlyPrefix of a claim.
func pathOf(matchers []expr) (path string, onlyPrefix bool) {
	onlyPrefix = true
	for _, m := range matchers {
		if m.name == "Path" || m.name == "PathPrefix" {
			path = max(path, strings.TrimSuffix(m.args[0], "/"))
		}
		onlyPrefix = onlyPrefix && (m.name == "Host" || m.name == "PathPrefix")
	}
	return path, onlyPrefix
}

// HostClaims yields the claims of the service's routers, each with the priority that a tag sets,
// or 0. A rule without a host name has none.
func (r ServiceRoutes) HostClaims(yield func(claim HostClaim, priority int) bool) {
	for i := range r.routers {
		a, priority := &r.routers[i], 0
		if a.explicitPriority {
			priority = a.Priority
		}
		for k, matchers := range disjunctiveCases(a.rule) {
			hosts := ruleHosts(expr{op: opAnd, of: matchers})
			if len(hosts) == 0 {
				continue
			}
			path, onlyPrefix := pathOf(matchers)
			for _, entry := range a.claimedEntries() {
				if !yield(HostClaim{a.Protocol, entry, hosts[0], withoutFinalSlash(a.cases[k], matchers), path, onlyPrefix}, priority) {
					return
				}
			}
		}
	}
}

// claimedEntries returns the router's entry points, as far as they are known without an ingress.
func (d *routerDef) claimedEntries() (entries []string) {
	for _, name := range d.entryPoints() {
		entries = append(entries, cmp.Or(standardEntries[name], name))
	}
	if d.Protocol == HTTP && d.TLS != nil && slices.Equal(entries, []string{EntryHTTP}) {
		return defaultEntryPoints
	}
	return entries
}

// withoutFinalSlash gives the path prefixes /api/ and /api the same claim key.
func withoutFinalSlash(key string, matchers []expr) string {
	for _, m := range matchers {
		if m.name == "PathPrefix" {
			key = strings.Replace(key, m.String(), "PathPrefix("+quote(strings.TrimSuffix(m.args[0], "/"))+")", 1)
		}
	}
	return key
}
