package route

import (
	"cmp"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// Entry points that each ingress has.
const (
	EntryHTTP  = "http"
	EntryHTTPS = "https"
	AnyEntry   = "*" // is for Join
)

// Matcher finds the router for a request. Any number of goroutines may ask it.
type Matcher struct {
	doors map[door]*index
	led   map[*Router]*Router // of routers without TLS that are at EntryHTTPS, what EntryHTTP has of them
}

type door struct{ protocol, entry string }

// index has the routers of an entry point, so that few of many are looked at: below what their rules demand of the host and the beginning of the path.
type index struct {
	lists   map[spot][]*candidate // best first
	lengths map[spot][]int        // of the paths that lists has of a host, without one

	specific *index // the routers that are Specific, nil if there are none
}

func newIndex() *index {
	return &index{lists: map[spot][]*candidate{}, lengths: map[spot][]int{}}
}

type spot struct {
	host  string // "" is any
	below bool   // the names one level below the host
	path  string
}

type candidate struct {
	router *Router
	rule   expr
	rank   int // 0 is best
}

// Compile makes the matcher of a table, and says which of its rules are wrong: those match nothing.
func Compile(t Table) (*Matcher, []Problem) {
	m := &Matcher{map[door]*index{}, map[*Router]*Router{}}
	var problems []Problem
	all := make([]*candidate, 0, len(t.Routers))
	for i := range t.Routers {
		c := &candidate{router: &t.Routers[i]}
		if c.router.Protocol != UDP {
			rule, _, wrong := parse(c.router.Protocol, c.router.Rule)
			if wrong != nil {
				problems = append(problems, Problem{Place: c.router.Name, Text: wrong.in(c.router.Rule), Severe: true, Tag: -1})
				continue
			}
			c.rule = rule
		}
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b *candidate) int { return compare(a.router, b.router) })
	for rank, c := range all {
		c.rank = rank
		spots := spotsOf(c.rule)
		for _, entry := range c.router.doors() {
			if x := m.index(door{c.router.Protocol, entry}); c.router.Specific && c.router.Protocol == HTTP {
				x.addSpecific(c, spots)
			} else {
				x.add(c, spots)
			}
		}
		if c.router.TLS == nil && c.router.Protocol == HTTP && len(c.router.Entries) > 0 {
			led := *c.router
			led.TLS = &TLS{}
			m.led[c.router] = &led
		}
	}
	return m, problems
}

// compare orders routers: the one that is taken of two that match comes first.
func compare(a, b *Router) int {
	return cmp.Or(cmp.Compare(b.Priority, a.Priority), cmp.Compare(a.Age, b.Age), cmp.Compare(a.Name, b.Name))
}

// doors are the entry points at which the router is.
func (r *Router) doors() []string {
	switch {
	case len(r.Entries) > 0:
		return r.Entries
	case r.Protocol == HTTP:
		return []string{EntryHTTP, EntryHTTPS}
	}
	return []string{EntryHTTPS}
}

func (m *Matcher) index(at door) *index {
	x := m.doors[at]
	if x == nil {
		x = newIndex()
		m.doors[at] = x
	}
	return x
}

func (x *index) add(c *candidate, spots []spot) {
	for _, at := range spots {
		if list := x.lists[at]; len(list) == 0 || list[len(list)-1] != c {
			x.lists[at] = append(list, c)
		}
		length := len(at.path)
		at.path = ""
		if i, found := slices.BinarySearch(x.lengths[at], length); !found {
			x.lengths[at] = slices.Insert(x.lengths[at], i, length)
		}
	}
}

// highestRanked returns the router of highest priority whose rule matches, or nil.
func (x *index) highestRanked(c *call) *Router {
	var best *candidate
	_, above, _ := strings.Cut(c.host, ".")
	for _, at := range [...]spot{{host: c.host}, {host: above, below: true}, {}} {
		for _, length := range x.lengths[at] {
			if length > len(c.path) {
				break
			}
			for _, one := range x.lists[spot{at.host, at.below, c.path[:length]}] {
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
			break // the first was any
		}
	}
	if best == nil {
		return nil
	}
	return best.router
}

// HTTP is the router for a request that has come to an entry point from the address; nil if there is none. What is at EntryHTTPS and not at EntryHTTP is found
// there all the same, with TLS: the client is to come back by HTTPS. A path with detours, as /x/../admin, has a router only if it is the same without them:
// nobody knows which of the two the service will see.
func (m *Matcher) HTTP(entry string, r *http.Request, from netip.Addr) *Router {
	c := call{host: bare(r.Host), path: clean(r.URL.Path), from: from.Unmap().WithZone(""), request: r}
	found := m.http(entry, &c)
	if found != nil && c.path != r.URL.Path && r.URL.Path != "" {
		if c.path = r.URL.Path; m.http(entry, &c) != found {
			return nil
		}
	}
	return found
}

func (m *Matcher) http(entry string, c *call) *Router {
	found := m.doors[door{HTTP, entry}].find(c)
	if found == nil && entry == EntryHTTP {
		found = m.doors[door{HTTP, EntryHTTPS}].find(c)
		if led := m.led[found]; led != nil {
			return led
		}
	}
	return found
}

// TCP is the router for a connection whose client has asked for the name by TLS, "" if it did not; nil if there is none. The protocols are
// those that it offers to speak (ALPN).
func (m *Matcher) TCP(entry, serverName string, from netip.Addr, protocols ...string) *Router {
	return m.doors[door{TCP, entry}].find(&call{host: bare(serverName), from: from.Unmap().WithZone(""), protocols: protocols})
}

// UDP is the router for what comes to an entry point; nil if there is none.
func (m *Matcher) UDP(entry string) *Router {
	x := m.doors[door{UDP, entry}]
	if x == nil {
		return nil
	}
	return x.lists[spot{}][0].router
}

// bare is the host of a request as rules have it.
func bare(host string) string {
	if strings.HasPrefix(host, "[") {
		host, _, _ = strings.Cut(host[1:], "]")
	} else if at := strings.IndexByte(host, ':'); at >= 0 {
		host = host[:at]
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// maxParts is how many matchers the cases of a rule may have together. The longest list of hosts that a rule has room for fits, also with two paths for each.
const maxParts = 1 << 14

// parts is how many matchers the cases have together.
func parts(cases [][]expr) (sum int) {
	for _, one := range cases {
		sum += len(one)
	}
	return sum
}

// cases are the rule as alternatives, each of matchers that all have to match; nil if there are too many.
func cases(e expr) [][]expr {
	switch e.op {
	case match:
		return [][]expr{{e}}
	case not:
		inner := e.of[0]
		switch inner.op {
		case match:
			return [][]expr{{e}}
		case not:
			return cases(inner.of[0])
		}
		opposite := expr{op: and}
		if inner.op == and {
			opposite.op = or
		}
		for _, part := range inner.of {
			opposite.of = append(opposite.of, expr{op: not, of: []expr{part}})
		}
		return cases(opposite)
	case or:
		var all [][]expr
		sum := 0
		for _, part := range e.of {
			some := cases(part)
			if sum += parts(some); some == nil || sum > maxParts {
				return nil
			}
			all = append(all, some...)
		}
		return all
	}
	all := [][]expr{nil}
	for _, part := range e.of {
		some := cases(part)
		if some == nil || len(some)*parts(all)+len(all)*parts(some) > maxParts {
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

// spotsOf are where to look for the rule.
func spotsOf(e expr) []spot {
	if e.op == match && e.test == nil {
		return []spot{{}} // of UDP, which has no rules
	}
	all := cases(e)
	if all == nil {
		return []spot{{}}
	}
	spots := make([]spot, len(all))
	for i, one := range all {
		for _, m := range one {
			switch {
			case m.op == not:
			case (m.name == "Host" || m.name == "HostSNI") && m.args[0] != "*":
				spots[i].host, spots[i].below = strings.CutPrefix(m.args[0], "*.")
			case (m.name == "Path" || m.name == "PathPrefix") && brace(m.args[0]) < 0 && len(m.args[0]) > len(spots[i].path):
				spots[i].path = m.args[0]
			}
		}
	}
	return spots
}

// Protocols are those that services ask for at an entry point, of HTTP, TCP and UDP. What speaks HTTP carries TCP as well.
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
