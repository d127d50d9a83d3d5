// This file finds the router for a request or connection, using an index by host and path prefix.

package route

import (
	"cmp"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// Entry points that every ingress has.
const (
	EntryHTTP  = "http"
	EntryHTTPS = "https"
	AnyEntry   = "*" // a wildcard for [BuildTable]
)

// Matcher finds the router for a request. It is safe for concurrent use.
type Matcher struct {
	indexes map[entryPoint]*routerIndex
	// for a router without TLS on EntryHTTPS, the redirecting copy that EntryHTTP returns
	httpsRedirects map[*Router]*Router
}

type entryPoint struct{ protocol, entry string }

// routerIndex indexes an entry point's routers by the host and path prefix that their rules
// require, so that a lookup tests only a few.
type routerIndex struct {
	lists   map[indexKey][]*candidate // best first
	lengths map[indexKey][]int        // sorted lengths of the indexed paths, by key without a path

	specific *routerIndex // the Specific routers, or nil
}

func newRouterIndex(size int) *routerIndex {
	return &routerIndex{lists: make(map[indexKey][]*candidate, size), lengths: make(map[indexKey][]int, size)}
}

type indexKey struct {
	host     string // "" matches any host
	wildcard bool   // names one level below the host
	path     string
}

type candidate struct {
	router *Router
	rule   *parsedRule
	rank   int // 0 is best
}

// Compile builds the matcher for a table. Invalid rules match nothing, and are returned as
// problems.
func Compile(t Table) (*Matcher, []Problem) { return new(RuleCache).Compile(t) }

// Compile is like the function [Compile], but parses only new rules.
func (cache *RuleCache) Compile(t Table) (*Matcher, []Problem) {
	m := &Matcher{map[entryPoint]*routerIndex{}, map[*Router]*Router{}}
	var problems []Problem
	all := make([]*candidate, 0, len(t.Routers))
	sizes := map[entryPoint]int{}
	for i, rule := range cache.rulesOf(t) {
		r := &t.Routers[i]
		if rule.problem != "" {
			problems = append(problems, Problem{Place: r.Name, Text: rule.problem, Severe: true, Tag: -1})
			continue
		}
		all = append(all, &candidate{router: r, rule: rule})
		for _, entry := range r.entryPoints() {
			sizes[entryPoint{r.Protocol, entry}] += len(rule.keys)
		}
	}
	for at, size := range sizes {
		m.indexes[at] = newRouterIndex(size)
	}
	slices.SortFunc(all, func(a, b *candidate) int { return compareRouters(a.router, b.router) })
	for rank, c := range all {
		c.rank = rank
		for _, entry := range c.router.entryPoints() {
			if x := m.indexes[entryPoint{c.router.Protocol, entry}]; c.router.Specific && c.router.Protocol == HTTP {
				x.addSpecific(c, slices.Clone(c.rule.keys))
			} else {
				x.add(c, c.rule.keys)
			}
		}
		if c.router.TLS == nil && c.router.Protocol == HTTP && len(c.router.Entries) > 0 {
			redirect := *c.router
			redirect.TLS = &TLS{}
			m.httpsRedirects[c.router] = &redirect
		}
	}
	return m, problems
}

// compareRouters orders routers by precedence, highest first.
func compareRouters(a, b *Router) int {
	return cmp.Or(cmp.Compare(b.Priority, a.Priority), cmp.Compare(a.Age, b.Age), cmp.Compare(a.Name, b.Name))
}

// entryPoints returns the router's entry points, with their defaults.
func (r *Router) entryPoints() []string {
	switch {
	case len(r.Entries) > 0:
		return r.Entries
	case r.Protocol == HTTP:
		return defaultEntryPoints
	}
	return defaultEntryPoints[1:]
}

var defaultEntryPoints = []string{EntryHTTP, EntryHTTPS}

func (r *routerIndex) add(c *candidate, keys []indexKey) {
	for _, at := range keys {
		if list := r.lists[at]; len(list) == 0 || list[len(list)-1] != c {
			r.lists[at] = append(list, c)
		}
		length := len(at.path)
		at.path = ""
		if i, found := slices.BinarySearch(r.lengths[at], length); !found {
			r.lengths[at] = slices.Insert(r.lengths[at], i, length)
		}
	}
}

// highestRanked returns the router of highest priority whose rule matches, or nil.
func (r *routerIndex) highestRanked(c *matchInput) *Router {
	var best *candidate
	_, above, _ := strings.Cut(c.host, ".")
	for _, at := range [...]indexKey{{host: c.host}, {host: above, wildcard: true}, {}} {
		for _, length := range r.lengths[at] {
			if length > len(c.path) {
				break
			}
			for _, one := range r.lists[indexKey{at.host, at.wildcard, c.path[:length]}] {
				if best != nil && best.rank <= one.rank {
					break
				}
				if one.rule.matches(c) {
					best = one
					break
				}
			}
		}
		if c.host == "" {
			break // the first key already meant any host
		}
	}
	if best == nil {
		return nil
	}
	return best.router
}

// HTTP returns the router for a request that arrived on an entry point from the given address, or
// nil. A router that is only on EntryHTTPS is also found on EntryHTTP, with TLS set, so that the
// client is redirected. A path such as /x/../admin matches only if its cleaned form has the same
// router, because the backend could interpret it either way.
func (m *Matcher) HTTP(entry string, r *http.Request, from netip.Addr) *Router {
	c := matchInput{host: normalizeHost(r.Host), path: cleanPath(r.URL.Path), from: from.Unmap().WithZone(""), request: r}
	found := m.http(entry, &c)
	if found != nil && c.path != r.URL.Path && r.URL.Path != "" {
		if c.path = r.URL.Path; m.http(entry, &c) != found {
			return nil
		}
	}
	return found
}

func (m *Matcher) http(entry string, c *matchInput) *Router {
	found := m.indexes[entryPoint{HTTP, entry}].find(c)
	if found == nil && entry == EntryHTTP {
		found = m.indexes[entryPoint{HTTP, EntryHTTPS}].find(c)
		if redirect := m.httpsRedirects[found]; redirect != nil {
			return redirect
		}
	}
	return found
}

// TCP returns the router for a connection, or nil. serverName is the TLS server name, or "", and
// protocols are the client's ALPN protocols.
func (m *Matcher) TCP(entry, serverName string, from netip.Addr, protocols ...string) *Router {
	return m.indexes[entryPoint{TCP, entry}].find(&matchInput{host: normalizeHost(serverName), from: from.Unmap().WithZone(""), protocols: protocols})
}

// UDP returns the router for an entry point, or nil.
func (m *Matcher) UDP(entry string) *Router {
	x := m.indexes[entryPoint{UDP, entry}]
	if x == nil {
		return nil
	}
	return x.lists[indexKey{}][0].router
}

// normalizeHost returns a request's host in lowercase, without port and trailing dot.
func normalizeHost(host string) string {
	if strings.HasPrefix(host, "[") {
		host, _, _ = strings.Cut(host[1:], "]")
	} else if at := strings.IndexByte(host, ':'); at >= 0 {
		host = host[:at]
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// maxParts limits the total matchers in the cases of a rule. It fits the longest possible host
// list, even with two paths per host.
const maxParts = 1 << 14

// countMatchers returns the total number of matchers in the cases.
func countMatchers(cases [][]expr) (sum int) {
	for _, one := range cases {
		sum += len(one)
	}
	return sum
}

// disjunctiveCases converts the rule to alternatives, each a list of matchers that must all match.
// It returns nil if there would be too many.
func disjunctiveCases(e expr) [][]expr {
	switch e.op {
	case opMatch:
		return [][]expr{{e}}
	case opNot:
		inner := e.of[0]
		switch inner.op {
		case opMatch:
			return [][]expr{{e}}
		case opNot:
			return disjunctiveCases(inner.of[0])
		}
		opposite := expr{op: opAnd}
		if inner.op == opAnd {
			opposite.op = opOr
		}
		for _, part := range inner.of {
			opposite.of = append(opposite.of, expr{op: opNot, of: []expr{part}})
		}
		return disjunctiveCases(opposite)
	case opOr:
		var all [][]expr
		sum := 0
		for _, part := range e.of {
			some := disjunctiveCases(part)
			if sum += countMatchers(some); some == nil || sum > maxParts {
				return nil
			}
			all = append(all, some...)
		}
		return all
	}
	all := [][]expr{nil}
	for _, part := range e.of {
		some := disjunctiveCases(part)
		if some == nil || len(some)*countMatchers(all)+len(all)*countMatchers(some) > maxParts {
			return nil
		}
		if len(some) == 1 {
			for i := range all {
				all[i] = append(all[i], some[0]...)
			}
			continue
		}
		var next [][]expr
		for _, left := range all {
			for _, right := range some {
				next = append(next, slices.Concat(left, right))
			}
		}
		all = next
	}
	return all
}

// indexKeys returns the keys under which the rule is indexed.
func indexKeys(e expr) []indexKey {
	if e.op == opMatch && e.test == nil {
		return []indexKey{{}} // UDP has no rules
	}
	all := disjunctiveCases(e)
	if all == nil {
		return []indexKey{{}}
	}
	keys := make([]indexKey, len(all))
	for i, one := range all {
		for _, m := range one {
			switch {
			case m.op == opNot:
			case (m.name == "Host" || m.name == "HostSNI") && m.args[0] != "*":
				keys[i].host, keys[i].wildcard = strings.CutPrefix(m.args[0], "*.")
			case (m.name == "Path" || m.name == "PathPrefix") && placeholderIndex(m.args[0]) < 0 && len(m.args[0]) > len(keys[i].path):
				keys[i].path = m.args[0]
			}
		}
	}
	return keys
}

// Protocols returns the protocols (HTTP, TCP, UDP) that routers use on an entry point. TCP is
// omitted if HTTP is present, because an HTTP listener also carries TCP.
func (t Table) Protocols(entry string) []string {
	asked := map[string]bool{}
	for i := range t.Routers {
		if r := &t.Routers[i]; slices.Contains(r.Entries, entry) {
			asked[r.Protocol] = true
		}
	}
	if asked[HTTP] {
		delete(asked, TCP)
	}
	return slices.Sorted(maps.Keys(asked))
}
