// This file reads Traefik's IngressRoutes and Middlewares.

package kube

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/internal/text/lazy"
)

var hostMatcher = lazy.Regexp(`\bHost\(([^)]*)\)`)

// setRule takes a rule in Traefik's syntax.
func (r *route) setRule(rule string) {
	matchers := hostMatcher().FindAllStringSubmatch(rule, -1)
	for _, m := range matchers {
		r.hosts = append(r.hosts, strings.FieldsFunc(m[1], func(c rune) bool { return strings.ContainsRune("`\"', \n", c) })...)
	}
	// With more alternatives than hosts, one of them may have no host.
	r.rule, r.anyHost = rule, strings.Count(rule, "||") >= len(matchers) || strings.Contains(rule, "!Host")
}

func (t *translator) readIngressRoute(root field) {
	spec := root.get("spec")
	warnIfInternal(spec.get("ingressClassName"), ingressClass(root))
	tls := spec.get("tls")
	base := route{controller: traefikCRD, tls: tls.exists(), options: map[string]string{"entrypoints": strings.Join(spec.get("entryPoints").strs(), ",")}}
	tls.ignore("certResolver", "domains", "store")
	warnOfCertificate(tls.get("secretName"))
	if options := tls.get("options"); options.isSet() {
		base.lacksProtection(options, "TLS options, which can require client certificates, are not supported: remove them")
	}
	for _, f := range spec.get("routes").list() {
		f.ignore("kind", "syntax", "observability")
		r := base
		r.setRule(f.get("match").required())
		priority := readPriority(f.get("priority"))
		r.priority, r.explicitPriority = cmp.Or(priority, traefikPriority(len(r.rule))), priority != 0
		for _, m := range f.get("middlewares").list() {
			t.addMiddlewareRef(&r, m, 0)
		}
		backends := slices.DeleteFunc(f.get("services").list(), func(b field) bool { return !t.isLocalService(b) })
		if len(backends) == 0 {
			f.warn("a route without a Service as its backend is left out")
			r.redirectOnly = !r.tls && slices.Contains([]string{"web", "http"}, r.options["entrypoints"])
			t.register(r, root.object, nil)
			continue
		}
		backend := heaviest(backends)
		backend.ignore("nativeLB", "serversTransport", "responseForwarding", "strategy")
		r.scheme = backend.get("scheme").str()
		r.balancer = map[string]string{}
		flatten(backend.get("passHostHeader"), "loadbalancer.passhostheader", r.balancer)
		flatten(backend.get("sticky"), "loadbalancer.sticky", r.balancer)
		t.addRoute(r, backend.get("name"), backend.get("port"))
	}
}

// flatten adds the options below a field to options, in the form of tags.
func flatten(f field, name string, options map[string]string) {
	switch {
	case !f.exists():
	case f.node.Type == manifest.List:
		options[name] = strings.Join(f.strs(), ",")
	case f.node.Type != manifest.Map:
		options[name] = f.str()
	case f.node.IsEmpty():
		options[name] = "true"
	default:
		for _, entry := range f.entries() {
			key := entry.key()
			if !strings.HasPrefix(name, "headers.custom") { // there, the keys are the names of headers
				key = strings.ToLower(key)
			}
			flatten(entry, name+"."+key, options)
		}
	}
}

// readMiddleware leaves the checks to the routes that use it, and to the ingress.
func (t *translator) readMiddleware(root field) { root.ignore("spec") }

func (t *translator) addMiddlewareRef(r *route, ref field, depth int) {
	name := ref.get("name").required()
	if namespace := cmp.Or(ref.get("namespace").str(), t.Namespace); namespace != t.Namespace {
		name = namespace + "/" + name
	}
	t.addMiddleware(r, ref, name, depth)
}

// maxMiddlewares limits those of a route, and the depth of chains.
const maxMiddlewares = 16

// addMiddleware adds the named Middleware to a route. Problems are reported at f, in the route's object.
func (t *translator) addMiddleware(r *route, f field, name string, depth int) {
	if qualified, found := strings.CutSuffix(name, "@kubernetescrd"); found {
		name = strings.TrimPrefix(qualified, t.Namespace+"-")
	}
	ref := Ref{Middleware, name}
	r.uses = append(slices.Clone(r.uses), ref)
	o := t.objects[ref]
	switch {
	case o == nil:
		r.lacksProtection(f, "there is no Middleware %.100q in this namespace: add it to the manifests", name)
		return
	case depth >= maxMiddlewares || len(r.uses) > 2*maxMiddlewares:
		r.lacksProtection(f, "the chain of middlewares is circular or too long: shorten it")
		return
	}
	for _, spec := range t.root(o).get("spec").entries() {
		switch kind := strings.ToLower(spec.key()); kind {
		case "chain":
			for _, inner := range spec.node.All("middlewares") {
				if namespace := inner.Str("namespace"); namespace != "" && namespace != t.Namespace {
					t.addMiddleware(r, f, namespace+"/"+inner.Str("name"), depth+1)
				} else {
					t.addMiddleware(r, f, inner.Str("name"), depth+1)
				}
			}
		case "basicauth":
			m := middleware{}
			flatten(spec, kind, m)
			maps.DeleteFunc(m, func(option, _ string) bool { return !slices.Contains(basicAuthOptions, option) })
			if secret := spec.node.Str("secret"); secret != "" {
				t.addBasicAuth(r, f, m, secret, traefikUsers)
			} else {
				r.deny(f, "%s names no Secret with users: set basicAuth.secret", ref)
			}
		case "digestauth":
			r.lacksProtection(f, "%s uses digestAuth, which is not supported: use basicAuth", ref)
		case "plugin":
			r.lacksProtection(f, "%s is a plugin, which is not supported: use forwardAuth or ipAllowList", ref)
		default:
			m := middleware{}
			flatten(spec, kind, m)
			if u, err := url.Parse(m["forwardauth.address"]); err == nil && t.isAuthService(r, f, *u) {
				t.needNewIngress(r, f)
				m["forwardauth.aliasaddress"], m["forwardauth.network"] = m["forwardauth.address"], network
				delete(m, "forwardauth.address")
			}
			r.middlewares = append(slices.Clone(r.middlewares), m)
		}
	}
}

// basicAuthOptions are those that a Middleware passes on to the ingress.
var basicAuthOptions = []string{"basicauth.realm", "basicauth.removeheader", "basicauth.headerfield"}
