// This file reads Traefik's IngressRoutes and Middlewares.

package kube

import (
	"cmp"
	"net/netip"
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
		r.priority = traefikPriority(cmp.Or(f.get("priority").int(0), len(r.rule)))
		r.explicitPriority = f.get("priority").int(0) != 0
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
		case "basicauth", "digestauth":
			r.lacksProtection(f, "%s has its users in a Secret, which cannot be put into a job: use forwardAuth, or the application's own login", ref)
		case "plugin":
			r.lacksProtection(f, "%s is a plugin, which is not supported: use forwardAuth or ipAllowList", ref)
		case "forwardauth":
			const advice = "use the host name of a route to that Service"
			host := hostOf(spec.node.Str("address"))
			if t.isPodNetworkHost(host) {
				r.lacksProtection(f, "%s calls a Service, which the ingress cannot resolve: "+advice, ref)
				continue
			}
			if _, err := netip.ParseAddr(host); err != nil && strings.Count(host, ".") == 1 {
				f.warn("if %.100s in %s is SERVICE.NAMESPACE, the ingress cannot resolve it, and requests get status 503: "+advice, host, ref)
			}
			fallthrough
		default:
			m := middleware{}
			flatten(spec, kind, m)
			r.middlewares = append(slices.Clone(r.middlewares), m)
		}
	}
}

func hostOf(address string) string {
	u, err := url.Parse(address)
	if err != nil {
		return ""
	}
	return strings.TrimSuffix(u.Hostname(), ".")
}

// isPodNetworkHost reports whether only pods can resolve a host name.
func (t *translator) isPodNetworkHost(host string) bool {
	_, parent, _ := strings.Cut(host, ".")
	_, isNamespace := t.Cluster.NamespaceLabels[parent]
	return !strings.ContainsAny(host, ".:") && host != "localhost" && host != "" || isNamespace || parent == t.Namespace ||
		strings.HasSuffix(host, ".svc") || strings.HasSuffix(host, "."+clusterDomain)
}
