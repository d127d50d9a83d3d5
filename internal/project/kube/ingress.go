// This file reads Ingresses, with the annotations of ingress-nginx and Traefik.

package kube

import (
	"cmp"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/internal/text/lazy"
)

// ingressOptions are what the class and the annotations say about the paths of an Ingress.
type ingressOptions struct {
	class        string
	useRegexp    bool
	rewrite      string
	rewriteField field  // its annotation
	priority     int    // 0 if it has none
	pathMatcher  string // a key of pathMatchers, or ""
}

// pathMatchers has the values of Traefik's router.pathmatcher.
var pathMatchers = map[string]pathType{"Path": exactPath, "PathPrefix": stringPrefix, "PathRegexp": regexpSearch}

// foreignClass matches the classes of the controllers that ignore ingress-nginx's annotations.
var foreignClass = lazy.Regexp(`traefik|haproxy|kong|apisix|contour|istio|cilium|tailscale|^(alb|gce)`)

func (o ingressOptions) mayBeNginx() bool {
	return strings.Contains(o.class, "nginx") || !foreignClass().MatchString(o.class)
}

// rewrites follows ingress-nginx, where a rewrite of / to / keeps each path.
func (o ingressOptions) rewrites(path string) bool { return o.rewrite != "" && o.rewrite != path }

func ingressClass(root field) string {
	return cmp.Or(root.node.Str("spec", "ingressClassName"), root.object.annotation("kubernetes.io/ingress.class"))
}

// noteRegexpHosts notes the hosts for which an Ingress uses regular expressions. ingress-nginx then takes
// all paths of the host as such, also those of other Ingresses.
func (t *translator) noteRegexpHosts(root field) {
	if t.regexpHosts == nil {
		t.regexpHosts = map[string]Ref{}
	}
	var base route
	o := t.readIngressAnnotations(root, &base)
	for _, rule := range root.node.All("spec", "rules") {
		for _, p := range rule.All("http", "paths") {
			if o.mayBeNginx() && !base.invalid && (o.useRegexp || o.rewrites(cmp.Or(p.Str("path"), "/"))) {
				t.regexpHosts[rule.Str("host")] = root.object.Ref
			}
		}
	}
}

func (t *translator) readIngress(root field) {
	spec := root.get("spec")
	warnIfInternal(spec.get("ingressClassName"), ingressClass(root))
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
			t.register(r, root.object, nil)
		} else if s := backend.get("service"); s.exists() {
			t.addRoute(r, s.get("name"), s.get("port", "number").or(s.get("port", "name")))
		} else {
			t.addRoute(r, backend.get("serviceName"), backend.get("servicePort"))
		}
	}
	fallback, rules := spec.get("defaultBackend").or(spec.get("backend")), spec.get("rules").list()
	fallback.ignore() // it is not read if each host has a path for /
	addFallback := func(r route, host string) {
		r.match(fallback, host, "/", segmentPrefix)
		r.priority, r.explicitPriority = r.priority-1, true
		add(r, fallback)
	}
	covered := map[string]bool{} // the hosts that have a route for all paths
	for _, rule := range rules {
		host := readHost(rule.get("host"))
		forHost := base
		forHost.tls = base.tls || slices.ContainsFunc(tlsHosts, func(pattern string) bool { return coversHost(pattern, host) })
		for _, p := range rule.get("http", "paths").list() {
			covered[host] = covered[host] || cmp.Or(p.node.Str("path"), "/") == "/" && p.node.Str("pathType") != "Exact"
			for _, r := range t.pathRoutes(options, forHost, host, p) {
				add(r, p.get("backend"))
			}
		}
		if fallback.exists() && !covered[host] {
			covered[host] = true
			addFallback(forHost, host)
		}
	}
	if fallback.exists() && len(rules) == 0 {
		addFallback(base, "")
	}
}

var (
	captureGroup   = lazy.Regexp(`\$(\d)`)
	namedVariable  = lazy.Regexp(`\$\{?[a-zA-Z_]\w*`)
	absoluteTarget = lazy.Regexp(`^((?:https?|\$scheme)://(?:\$host\b|\$http_host\b|[^/?$]+))(.*)$`)
)

// rewrite returns the middlewares for a rewrite-target. As in nginx, a URL redirects, and a query precedes that
// of the request, or replaces it if it ends in "?".
func (t *translator) rewrite(f field, path string) []middleware {
	target, origin := strings.TrimSpace(f.str()), ""
	if match := absoluteTarget().FindStringSubmatch(target); match != nil {
		origin, target = match[1], match[2]
	}
	if variable := namedVariable().FindString(target); variable != "" {
		f.warn("the variable %.40s is not supported, and is empty: use a capture group, such as $1", variable)
	}
	target, query, hasQuery := strings.Cut(captureGroup().ReplaceAllString(target, "$${$1}"), "?")
	all := []middleware{{"replacepathregex.regex": "(?i)^" + path + ".*", "replacepathregex.replacement": cmp.Or(target, "/")}}
	if hasQuery && t.canUse(f) {
		all[0]["replacepathregex.query"] = cmp.Or(query, "?")
	}
	if origin != "" {
		origin = strings.NewReplacer("$scheme", "${1}", "$host", "${2}", "$http_host", "${2}${3}").Replace(origin)
		all = append(all, t.redirect(urlOrigin+"(.*)", origin+"${4}", http.StatusFound))
	}
	return all
}

var nginxSize = lazy.Regexp(`(?i)^(\d{1,12})([kmg]?)$`)

// limitBody limits the size of request bodies. A size of 0 means no limit.
func (t *translator) limitBody(r *route, f field) {
	match := nginxSize().FindStringSubmatch(strings.TrimSpace(f.str()))
	if match == nil {
		f.noEffect("nginx does not accept this size either: write one such as 512k, 50m or 2g")
		return
	}
	size, _ := strconv.ParseInt(match[1], 10, 64)
	if size = min(size, math.MaxInt64>>30) << map[string]int{"k": 10, "m": 20, "g": 30}[strings.ToLower(match[2])]; size > 0 && t.canUse(f) {
		r.middlewares = append(slices.Clone(r.middlewares), middleware{"buffering.maxrequestbodybytes": strconv.FormatInt(size, 10), "buffering.streamrequest": "true"})
	}
}

// pathRoutes returns the routes of one path of an Ingress.
func (t *translator) pathRoutes(o ingressOptions, r route, host string, p field) (routes []route) {
	path, pathType := cmp.Or(p.get("path").str(), "/"), p.get("pathType").oneOf("ImplementationSpecific", "Prefix", "Exact")
	if o.rewrites(path) {
		r.middlewares = slices.Concat(r.middlewares, t.rewrite(o.rewriteField, path))
	}
	paths, typ := []string{path}, stringPrefix
	cause, isRegexpHost := t.regexpHosts[host]
	switch prefix, isGlob := strings.CutSuffix(path, "/*"); {
	case o.pathMatcher != "" && pathType == "ImplementationSpecific":
		typ = pathMatchers[o.pathMatcher]
	case o.useRegexp || o.rewrites(path):
		typ = regexpPrefix
	case isRegexpHost && o.mayBeNginx():
		r.uses, typ = append(slices.Clone(r.uses), cause), regexpPrefix
		if pathType == "Prefix" && !strings.HasSuffix(path, "/") { // ingress-nginx has both, and the longer ranks higher
			paths = append(paths, path+"/")
		}
	case pathType == "Exact":
		typ = exactPath
	case isGlob: // as cloud load balancers take it
		paths[0], typ = prefix+"/", segmentPrefix
	case pathType == "Prefix" && r.controller != traefikIngress:
		typ = segmentPrefix
	}
	for _, path := range paths {
		r.match(p.get("path"), host, path, typ)
		r.priority, r.explicitPriority = cmp.Or(o.priority, r.priority), o.priority != 0
		routes = append(routes, r)
	}
	return routes
}

// protectiveAnnotation matches the names of annotations that can restrict access to a route.
var protectiveAnnotation = lazy.Regexp(`auth|oidc|jwt|snippet|whitelist|allowlist|denylist|allow-list|deny-list|blocklist|cidrs|modsecurity|waf|plugin|tls\.options|^limit-|^http-(allow|block)|satisfy|` +
	`blacklist|source-range|security-groups|client-c(a|ert)|mtls|^policies$|middleware|entry-?point`)

// matchingAnnotation matches the names of annotations that can change which requests a route gets.
var matchingAnnotation = lazy.Regexp(`regex|match|alias|rule|path-type|priority|conditions`)

// controllerAnnotation matches the keys of the annotations that ingress controllers read.
var controllerAnnotation = lazy.Regexp(`^([^/]*(ingress|router|apisix)[^/]*|nginx\.(org|com)|haproxy\.org|konghq\.com)/`)

const (
	nginxPrefix      = "nginx.ingress.kubernetes.io/"
	traefikPrefix    = "traefik.ingress.kubernetes.io/"
	protectionAdvice = "use a Traefik Middleware with basicAuth, forwardAuth or ipAllowList, or the application's own login"
)

// isProtective reports whether an annotation of a Service or an HTTPRoute can restrict access to a route.
func isProtective(key string) bool {
	_, name, _ := strings.Cut(key, "/")
	return controllerAnnotation().MatchString(key) && protectiveAnnotation().MatchString(name)
}

// harmlessAnnotations ask for what the ingress does anyway: it waits for backends, buffers nothing,
// supports WebSocket, and reads both of Traefik's rule syntaxes.
var harmlessAnnotations = lazy.Regexp(`^(proxy-(body-size|buffering|request-buffering|buffer-size|buffers-number|(read|send|connect)-timeout|http-version)|client-(max-)?body-\w+(-size)?|websocket-services|router\.rulesyntax)$`)

// backendSchemes has the scheme for each supported backend-protocol. "" is the default.
var backendSchemes = map[string]string{"HTTP": "", "AUTO_HTTP": clientScheme, "HTTPS": "https", "GRPCS": "https", "GRPC": "h2c"}

// clientScheme stands for HTTPS if the route has TLS, and for HTTP otherwise.
const clientScheme = "client"

// sessionCookieOptions has the option of a sticky cookie for each annotation of ingress-nginx.
var sessionCookieOptions = map[string]string{"session-cookie-name": "name", "session-cookie-path": "path", "session-cookie-domain": "domain",
	"session-cookie-samesite": "samesite", "session-cookie-secure": "secure", "session-cookie-expires": "maxage", "session-cookie-max-age": "maxage"}

func (t *translator) readIngressAnnotations(root field, r *route) (o ingressOptions) {
	if o.class = ingressClass(root); o.class == "" {
		r.controller = defaultController
	} else if !o.mayBeNginx() && strings.Contains(o.class, "traefik") {
		r.controller = traefikIngress
	}
	var unknown, bodySizes []field
	auth := nginxAuth{root, map[string]field{}}
	for _, a := range root.get("metadata", "annotations").entries() {
		_, name, _ := strings.Cut(a.key(), "/")
		isNginx := strings.HasPrefix(a.key(), nginxPrefix)
		if a.key() == "kubernetes.io/ingress.allow-http" {
			r.tls = r.tls || !a.boolOr(true)
		}
		if !controllerAnnotation().MatchString(a.key()) {
			continue
		}
		if o.class == "" && strings.HasPrefix(a.key(), traefikPrefix) {
			r.controller = traefikIngress
		}
		switch value := a.str(); {
		case isNginx && !o.mayBeNginx() && slices.Contains([]string{"rewrite-target", "use-regex", "backend-protocol"}, name):
			a.noEffect("it is for ingress-nginx, and the Ingress has another class: remove it, or change the class")
		case isNginx && strings.HasPrefix(name, "auth-"):
			auth.annotations[name] = a
		case isNginx && name == "satisfy":
			a.noEffect("a request must pass all of the route's protections", "all")
		case (name == "proxy-body-size" || name == "client-max-body-size") && o.mayBeNginx():
			bodySizes = append(bodySizes, a)
		case name == "router.priority":
			o.priority = readPriority(a)
		case name == "router.pathmatcher" && !strings.Contains(o.class, "nginx"):
			o.pathMatcher = a.oneOf("PathPrefix", "Path", "PathRegexp")
		case name == "rewrite-target":
			o.rewrite, o.rewriteField = value, a
		case name == "canary" && a.bool():
			r.invalid = true
			a.warn("traffic is not split, so this Ingress is left out: remove it when you promote the canary")
		case name == "use-regex":
			o.useRegexp = a.bool()
		case name == "force-ssl-redirect" || name == "http-to-https" || name == "router.tls":
			r.tls = r.tls || a.bool()
		case name == "router.tls.certresolver" || strings.HasPrefix(name, "router.tls.domains."):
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
			r.balancer = map[string]string{"loadbalancer.sticky.cookie": "true", "loadbalancer.sticky.cookie.httponly": "true"}
		case sessionCookieOptions[name] != "" && r.balancer != nil: // affinity is sorted before it
			r.balancer["loadbalancer.sticky.cookie."+sessionCookieOptions[name]] = value
		case harmlessAnnotations().MatchString(name):
		case protectiveAnnotation().MatchString(name) || name == "scheme" && value == "internal" || name == "ssl-passthrough":
			if a.isSet() {
				r.lacksProtection(a, "this annotation is not supported: "+protectionAdvice)
			}
		default:
			unknown = append(unknown, a)
		}
	}
	t.readNginxAuth(r, auth)
	for _, a := range unknown {
		if len(r.middlewares) > 0 && matchingAnnotation().MatchString(a.key()) && a.isSet() {
			r.lacksProtection(a, "this annotation is not supported, and can decide which requests are restricted: list the hosts and paths in the rules")
		} else {
			a.noEffect("the ingress does not know this annotation: use a Traefik Middleware instead")
		}
	}
	for _, a := range bodySizes {
		t.limitBody(r, a)
	}
	return o
}
