// This file reads the HTTPRoutes of the Gateway API.

package kube

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/project/kube/manifest"
)

func (t *translator) readHTTPRoute(root field) {
	spec := root.get("spec")
	var base route
	hosts, plain := servedHosts(spec.get("hostnames"), readParents(spec, &base))
	if len(hosts) == 0 {
		root.ignore()
		return
	}
	for _, a := range root.get("metadata", "annotations").entries() {
		if isProtective(a.key()) && a.isSet() {
			base.lacksProtection(a, "this annotation is not supported: "+protectionAdvice)
		}
	}
	for _, rule := range spec.get("rules").list() {
		rule.ignore("name")
		rule.get("timeouts").noEffect("the ingress limits only the time in which a request is idle")
		backend := t.chooseBackend(rule)
		if !backend.exists() {
			if rule.ignore(); redirectsToHTTPS(rule.node) {
				continue
			}
			rule.warn("a rule without a Service as its backend is not served")
		}
		matches := rule.get("matches").list()
		if len(matches) == 0 {
			matches = []field{rule.get("matches")}
		}
		for _, m := range matches[:min(len(matches), maxRoutes+1)] {
			r := base
			path, typ, more := readHTTPMatch(m, &r)
			if backend.exists() {
				for _, filter := range slices.Concat(rule.get("filters").list(), backend.get("filters").list()) {
					t.readFilter(filter, &r, path)
				}
			}
			for _, host := range hosts {
				if t.routeCounts[root.object.Ref] > maxRoutes {
					root.ignore()
					return
				}
				r.tls = !plain[host] || t.isRedirected(host)
				if r.match(m, host, path, typ, more...); backend.exists() {
					t.addRoute(r, backend.get("name"), backend.get("port"))
				} else {
					t.register(r, root.object, nil)
				}
			}
		}
	}
}

func redirectsToHTTPS(rule *manifest.Node) bool {
	return slices.ContainsFunc(rule.All("filters"), func(filter *manifest.Node) bool {
		return filter.Str("requestRedirect", "scheme") == "https" && filter.Get("requestRedirect", "hostname") == nil && filter.Get("requestRedirect", "path") == nil
	})
}

// noteRedirects notes the hosts that an HTTPRoute redirects to HTTPS. "" stands for all.
func (t *translator) noteRedirects(root field) {
	if !slices.ContainsFunc(root.node.All("spec", "rules"), redirectsToHTTPS) {
		return
	}
	hosts := root.node.All("spec", "hostnames")
	for _, host := range hosts {
		t.redirected[host.Text] = true
	}
	t.redirected[""] = t.redirected[""] || len(hosts) == 0
}

func (t *translator) isRedirected(host string) bool {
	_, parent, _ := strings.Cut(host, ".")
	return t.redirected[""] || t.redirected[host] || t.redirected["*."+parent]
}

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
		f.get("urlRewrite", "hostname").noEffect("the backend gets the host name of the request")
		path := f.get("urlRewrite", "path")
		if path.ignore("type"); path.get("replaceFullPath").exists() {
			r.middlewares = append(r.middlewares, middleware{"replacepath.path": path.get("replaceFullPath").str()})
		} else if replacement := path.get("replacePrefixMatch"); replacement.exists() {
			to, rest := strings.TrimRight(replacement.str(), "/"), "(.*)"
			if to == "" { // the result must start with a slash
				to, rest = "/", "/?(.*)"
			}
			r.middlewares = append(r.middlewares, middleware{"replacepathregex.regex": "^" + regexp.QuoteMeta(strings.TrimRight(prefix, "/")) + rest,
				"replacepathregex.replacement": to + "${1}"})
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
