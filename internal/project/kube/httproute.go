// This file reads the HTTPRoutes of the Gateway API.

package kube

import (
	"cmp"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// httpRule is a rule of an HTTPRoute. It has a backend, a redirect or neither.
type httpRule struct {
	field
	backend, redirect field
	filters           []field
}

func (t *translator) readHTTPRoute(root field) {
	spec := root.get("spec")
	var base route
	listeners := readParents(spec, &base)
	hosts, plain := servedHosts(spec.get("hostnames"), listeners)
	if len(hosts) == 0 {
		root.ignore()
		return
	}
	for _, a := range root.get("metadata", "annotations").entries() {
		if isProtective(a.key()) && a.isSet() {
			base.lacksProtection(a, "this annotation is not supported: "+protectionAdvice)
		}
	}
	for _, f := range spec.get("rules").list() {
		rule := t.readHTTPRule(f)
		matches := rule.get("matches").list()
		if len(matches) == 0 {
			matches = []field{rule.get("matches")}
		}
		for _, m := range matches[:min(len(matches), maxRoutes+1)] {
			r := base
			path, typ, more := readHTTPMatch(m, &r)
			for _, filter := range rule.filters {
				t.readFilter(filter, &r, path)
			}
			if rule.redirect.exists() {
				t.addRedirect(&r, rule, path, listeners)
			}
			for _, host := range hosts {
				if t.routeCounts[root.object.Ref] > maxRoutes {
					root.ignore()
					return
				}
				r := r
				r.match(m, host, path, typ, more...)
				t.addHTTPRoute(r, rule, host, plain[host])
			}
		}
	}
}

func (t *translator) readHTTPRule(f field) httpRule {
	f.ignore("name")
	f.get("timeouts").noEffect("the ingress limits only the time in which a request is idle")
	rule := httpRule{field: f, backend: t.chooseBackend(f), filters: f.get("filters").list()}
	if rule.backend.exists() {
		rule.filters = append(rule.filters, rule.backend.get("filters").list()...)
	}
	switch i := slices.IndexFunc(rule.filters, func(filter field) bool { return filter.node.Str("type") == "RequestRedirect" }); {
	case i >= 0:
		rule.redirect = rule.filters[i].get("requestRedirect")
		if !rule.redirect.exists() {
			rule.redirect.required()
		}
		rule.filters[i].ignore("type")
		f.get("backendRefs").noEffect("the rule redirects all of its requests")
		rule.filters = slices.Delete(rule.filters, i, i+1)
	case !rule.backend.exists():
		f.ignore()
		f.warn("a rule without a Service as its backend is not served")
		rule.filters = nil
	}
	return rule
}

// addHTTPRoute adds the route for one match of a rule and one host. plain means that the host has an HTTP
// listener.
func (t *translator) addHTTPRoute(r route, rule httpRule, host string, plain bool) {
	add := func(r route) {
		if rule.backend.exists() && !rule.redirect.exists() {
			t.addRoute(r, rule.backend.get("name"), rule.backend.get("port"))
		} else {
			t.register(r, rule.object, nil)
		}
	}
	// A rule that has an expression for its host claims no host name; see HostClaims in package route.
	matchHosts := func(pattern string) {
		r.rule = strings.Replace(r.rule, hostRule(host), "HostRegexp(`(?i)^"+pattern+"$`)", 1)
	}
	suffix, isWildcard := strings.CutPrefix(host, "*")
	https := t.redirectToHTTPS(host)
	status := https.status
	if status != 0 {
		r.uses = append(slices.Clone(r.uses), https.source)
	}
	r.tls = !plain || status != 0 && !r.redirects
	switch {
	case redirectsAllToHTTPS(rule.node):
		// The host's routes redirect by themselves. This one gets the other requests, from no project.
		matchHosts(strings.Replace(regexp.QuoteMeta(host), `\*`, ".+", 1))
		r.variant, r.priority, r.tls = "/https", 1, false
		add(r)
		return
	case r.redirects && redirectsToHTTPS(rule.redirect.node):
		r.variant = "/https"
		r.priority++ // above the route that serves the same path
	case !r.redirects && status != 0 && status != http.StatusFound && !t.Cluster.hasOlderNodes():
		r.options = map[string]string{"tls.redirectstatus": strconv.Itoa(status)}
	}
	if add(r); isWildcard {
		// The wildcard of a rule covers one label. Deeper names rank below all other routes, so that they stay
		// with the projects that serve them.
		matchHosts(`.+\.[^.]+` + regexp.QuoteMeta(suffix))
		r.variant += "/deep"
		r.priority += deepWildcardPriority + min(len(host), 255)*2*wildcardHostPriority
		add(r)
	}
}

const deepWildcardPriority = -1_000_000_000

// chooseBackend returns the backend with the highest weight, or the zero field.
func (t *translator) chooseBackend(rule field) field {
	backends := slices.DeleteFunc(rule.get("backendRefs").list(), func(b field) bool {
		b.ignore("group")
		if b.get("weight").int(1) == 0 {
			b.ignore()
			return true
		}
		return !t.isLocalService(b)
	})
	if len(backends) == 0 {
		return field{}
	}
	return heaviest(backends)
}

// isLocalService reports whether a backend is a Service in the route's namespace, and warns otherwise.
func (t *translator) isLocalService(backend field) bool {
	if cmp.Or(backend.get("kind").str(), "Service") == "Service" && cmp.Or(backend.get("namespace").str(), t.Namespace) == t.Namespace {
		return true
	}
	backend.noEffect("a backend must be a Service in the route's namespace")
	return false
}

func heaviest(backends []field) field {
	best := slices.MaxFunc(backends, func(a, b field) int { return cmp.Compare(a.get("weight").int(1), b.get("weight").int(1)) })
	for _, other := range backends {
		if other.node != best.node {
			other.noEffect("traffic is not split, and all of it goes to the backend with the highest weight")
		}
	}
	return best
}

func readHTTPMatch(m field, r *route) (path string, typ pathType, more []string) {
	path = cmp.Or(m.get("path", "value").str(), "/")
	switch m.get("path", "type").oneOf("PathPrefix", "Exact", "RegularExpression") {
	case "Exact":
		typ = exactPath
	case "RegularExpression":
		typ = regexpPath
	}
	add := func(name string, args ...string) {
		text, ok := matcher(name, args...)
		if more = append(more, text); !ok {
			r.invalid = true
			m.report(Missing, "a match cannot contain backticks, so the route is left out")
		}
	}
	if method := m.get("method").str(); method != "" {
		add("Method", method)
	}
	for _, names := range [][2]string{{"headers", "Header"}, {"queryParams", "Query"}} {
		for _, f := range m.get(names[0]).list() {
			name := names[1]
			if f.get("type").oneOf("Exact", "RegularExpression") != "Exact" {
				name += "Regexp"
			}
			add(name, f.get("name").required(), f.get("value").str())
		}
	}
	return path, typ, more
}

func (t *translator) readFilter(f field, r *route, prefix string) {
	switch kind := f.get("type").required(); kind {
	case "RequestHeaderModifier":
		r.middlewares = append(r.middlewares, headerChanges(f.get("requestHeaderModifier"), "headers.customrequestheaders."))
	case "ResponseHeaderModifier":
		r.middlewares = append(r.middlewares, headerChanges(f.get("responseHeaderModifier"), "headers.customresponseheaders."))
	case "URLRewrite":
		if host := readHost(f.get("urlRewrite", "hostname")); host != "" {
			r.middlewares = append(r.middlewares, middleware{"headers.customrequestheaders.Host": host})
		}
		path := f.get("urlRewrite", "path")
		if path.ignore("type"); path.get("replaceFullPath").exists() {
			r.middlewares = append(r.middlewares, middleware{"replacepath.path": path.get("replaceFullPath").str()})
		} else if replacement := path.get("replacePrefixMatch"); replacement.exists() {
			pattern, to := replacePrefix(prefix, replacement.str())
			r.middlewares = append(r.middlewares, middleware{"replacepathregex.regex": "^" + pattern + "(.*)", "replacepathregex.replacement": to + "${1}"})
		}
	case "RequestMirror", "CORS":
		f.noEffect("this type of filter is not supported")
	default:
		if ref := f.get("extensionRef"); ref.node.Str("kind") == string(Middleware) {
			ref.ignore()
			t.addMiddleware(r, ref, ref.get("name").required(), 0)
		} else {
			r.lacksProtection(f, "this filter is not supported: refer to a Traefik Middleware instead")
		}
	}
}

// replacePrefix returns an expression for the prefix of a path, and its replacement.
func replacePrefix(prefix, replacement string) (pattern, to string) {
	pattern, to = regexp.QuoteMeta(strings.TrimRight(prefix, "/")), strings.TrimRight(replacement, "/")
	if to == "" { // the result must start with a slash
		return pattern + "/?", "/"
	}
	return pattern, to
}

// headerChanges sets the headers that the modifier adds, instead of appending to them.
func headerChanges(modifier field, prefix string) middleware {
	m := middleware{}
	for _, h := range slices.Concat(modifier.get("set").list(), modifier.get("add").list()) {
		m[prefix+h.get("name").required()] = h.get("value").str()
	}
	for _, name := range modifier.get("remove").strs() {
		m[prefix+name] = ""
	}
	return m
}
