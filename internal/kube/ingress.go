// This file reads Ingresses, with the annotations of ingress-nginx and Traefik.

package kube

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/lazy"
)

// ingressOptions are what annotations say about the paths of an Ingress.
type ingressOptions struct {
	useRegexp bool
	rewrite   string
}

func (t *translator) readIngress(root field) {
	spec := root.get("spec")
	warnIfInternal(spec.get("ingressClassName"), spec.node.Str("ingressClassName")+root.object.annotation("kubernetes.io/ingress.class"))
	var base route
	options := t.readIngressAnnotations(root, &base)
	var tlsHosts []string
	for _, tls := range spec.get("tls").list() {
		hosts := tls.get("hosts").strs()
		base.tls, tlsHosts = base.tls || len(hosts) == 0, append(tlsHosts, hosts...)
		warnOfCertificate(tls.get("secretName"))
	}
	add := func(r route, backend field) {
		if f := backend.get("resource"); f.exists() {
			f.noEffect("only a Service can be a backend")
		} else if s := backend.get("service"); s.exists() {
			t.addRoute(r, s.get("name"), s.get("port", "number").or(s.get("port", "name")))
		} else {
			t.addRoute(r, backend.get("serviceName"), backend.get("servicePort"))
		}
	}
	fallback := spec.get("defaultBackend").or(spec.get("backend"))
	for _, rule := range spec.get("rules").list() {
		host := readHost(rule.get("host"))
		forHost := base
		forHost.tls = base.tls || slices.ContainsFunc(tlsHosts, func(pattern string) bool { return coversHost(pattern, host) })
		paths := rule.get("http", "paths").list()
		for _, p := range paths {
			add(options.route(forHost, host, p), p.get("backend"))
		}
		if len(paths) == 0 && fallback.exists() && host != "" {
			forHost.match(rule, host, "/", segmentPrefix)
			add(forHost, fallback)
		}
	}
	if fallback.exists() {
		base.match(fallback, "", "/", segmentPrefix)
		add(base, fallback)
	}
}

var captureGroup = lazy.Regexp(`\$(\d)`)

// route returns the route of one path.
func (o ingressOptions) route(r route, host string, p field) route {
	path, typ := cmp.Or(p.get("path").str(), "/"), segmentPrefix
	if p.get("pathType").oneOf("ImplementationSpecific", "Prefix", "Exact") == "Exact" {
		typ = exactPath
	}
	if o.rewrite != "" && o.rewrite != path { // as in ingress-nginx, where / to / keeps each path
		r.middlewares = append(slices.Clone(r.middlewares), middleware{"replacepathregex.regex": "(?i)^" + path + ".*",
			"replacepathregex.replacement": captureGroup().ReplaceAllString(o.rewrite, "$${$1}")})
	}
	if (o.useRegexp || o.rewrite != "") && typ != exactPath && regexp.QuoteMeta(path) != path {
		path, typ = "(?i)^"+path, regexpPath
	} else if prefix, isGlob := strings.CutSuffix(path, "/*"); isGlob && typ != exactPath { // as cloud load balancers take it
		path = prefix + "/"
	}
	r.match(p.get("path"), host, path, typ)
	return r
}

// protectiveAnnotation matches the names of annotations that can restrict access to a route.
var protectiveAnnotation = lazy.Regexp(`auth|oidc|jwt|snippet|whitelist|allowlist|denylist|allow-list|deny-list|blocklist|cidrs|modsecurity|waf|plugins|tls\.options|^limit-|satisfy`)

// harmlessAnnotations ask for what the ingress does anyway: it has no limits on bodies, buffers nothing
// and supports WebSocket.
var harmlessAnnotations = lazy.Regexp(`^(proxy-(body-size|buffering|request-buffering|buffer-size|buffers-number|(read|send|connect)-timeout|http-version)|client-(max-)?body-\w+(-size)?|websocket-services)$`)

// backendSchemes has the scheme for each supported backend-protocol. "" is the default.
var backendSchemes = map[string]string{"HTTP": "", "AUTO_HTTP": "", "HTTPS": "https", "GRPCS": "https", "GRPC": "h2c"}

func (t *translator) readIngressAnnotations(root field, r *route) (o ingressOptions) {
	for _, a := range root.get("metadata", "annotations").entries() {
		prefix, name, _ := strings.Cut(a.key(), "/")
		if !strings.Contains(prefix, "ingress") && !strings.Contains(prefix, "router") && !slices.Contains([]string{"nginx.org", "nginx.com", "haproxy.org", "konghq.com"}, prefix) {
			continue
		}
		switch value := a.str(); {
		case name == "rewrite-target":
			o.rewrite = value
		case name == "canary" && a.bool():
			r.invalid = true
			a.warn("traffic is not split, so this Ingress is left out: remove it when you promote the canary")
		case name == "use-regex":
			o.useRegexp = a.bool()
		case name == "force-ssl-redirect" || name == "router.tls":
			r.tls = r.tls || a.bool()
		case name == "router.tls.certresolver":
			r.tls = true
		case name == "router.entrypoints":
			r.options = map[string]string{"entrypoints": value}
		case name == "router.middlewares":
			for qualified := range strings.SplitSeq(value, ",") {
				name, _, _ := strings.Cut(strings.TrimSpace(qualified), "@")
				t.addMiddleware(r, a, strings.TrimPrefix(name, t.Namespace+"-"), 0)
			}
		case name == "backend-protocol":
			var known bool
			if r.scheme, known = backendSchemes[strings.ToUpper(value)]; !known {
				a.noEffect("the ingress uses HTTP: put a web server in front of the application")
			}
		case name == "ssl-redirect":
			if !a.boolOr(true) && len(root.node.All("spec", "tls")) > 0 {
				a.warn("has no effect: HTTP requests for a host in spec.tls are redirected to HTTPS, so a proxy in front must use HTTPS")
			}
		case name == "whitelist-source-range" || name == "allowlist-source-range":
			r.middlewares = append(r.middlewares, middleware{"ipallowlist.sourcerange": strings.ReplaceAll(value, " ", "")})
		case name == "affinity" && value == "cookie":
			r.balancer = map[string]string{"loadbalancer.sticky.cookie": "true"}
		case harmlessAnnotations().MatchString(name):
		case protectiveAnnotation().MatchString(name) || name == "scheme" && value == "internal" || name == "ssl-passthrough":
			if a.isSet() {
				r.lacksProtection(a, "this annotation is not supported: use a Traefik Middleware with forwardAuth or ipAllowList, or the application's own login")
			}
		default:
			a.noEffect("the ingress does not know this annotation: use a Traefik Middleware instead")
		}
	}
	return o
}
