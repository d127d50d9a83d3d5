// This file translates the basic and external authentication of routes.

package kube

import (
	"cmp"
	"crypto/sha1"
	"encoding/base64"
	"maps"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	ingress "github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/lazy"
	"github.com/cluster/cluster/internal/text/nginxvar"
)

// usersFormat says how a Secret has the users of basic authentication.
type usersFormat string

const (
	nginxFile    usersFormat = "auth-file" // an htpasswd file in the key auth
	nginxMap     usersFormat = "auth-map"  // a key for each user, with the hash as its value
	traefikUsers usersFormat = "traefik"   // an htpasswd file in its only key, unless it has the type basic-auth
)

// usersItemPrefix starts the key of an item with users. It is not project.LiveItemPrefix, because a
// rollback can restore those items, which would bring a revoked password back.
const usersItemPrefix = "users_"

// deny reports why a route's protection cannot work, and blocks the route. That cannot be accepted.
func (r *route) deny(f field, format string, args ...any) {
	severity := Missing
	if !f.object.Applied { // another change has closed the route, which deserves a warning
		severity, f.object = Warning, new(*f.object)
		f.object.Applied = true
	}
	r.blocked = true
	cause, advice := cutAdvice(format, args...)
	f.report(severity, "%s, so the route is left out: %s", cause, advice)
}

// needNewIngress refuses an authentication for which version 0.4.0 denies all requests. The route keeps it,
// because it must not open when an old node joins.
func (t *translator) needNewIngress(r *route, f field) {
	if t.Cluster.hasOlderNodes() {
		r.tooNew = &f
		r.reportTooNew()
	}
}

func (r *route) reportTooNew() {
	r.tooNew.report(Missing, "this authentication needs a later version than 0.4.0 on all agents: upgrade them first")
}

// addBasicAuth completes a basicauth middleware with the users in a Secret, and adds it to the route. The
// users are in the job's variable.
func (t *translator) addBasicAuth(r *route, f field, m middleware, secret string, format usersFormat) {
	ref := Ref{Secret, secret}
	r.uses = append(slices.Clone(r.uses), ref)
	item := project.Item{Live: true}
	switch file, fault := t.usersFile(ref, format); {
	case t.objects[ref] == nil && t.Offline:
		item.External = true
		f.warn("%s does not exist, so the route denies all requests until its users are in the job's variable: store an htpasswd file there", ref)
	case t.objects[ref] == nil:
		r.deny(f, "%s does not exist: add it to the manifests, or run `cluster kube create secret generic%s %.253s --from-file=auth=HTPASSWD_FILE`", ref, t.namespaceFlag(), secret)
		return
	case fault != "":
		r.deny(f, "%s %s", ref, fault)
		return
	default:
		const advice = "use the output of `htpasswd -nB NAME`"
		users, invalid := ingress.ParseUsers(file)
		if len(users) == 0 {
			r.deny(f, "%s has no user with a supported password hash: "+advice, ref)
			return
		}
		if len(invalid) > 0 {
			f.warn("entry %d of %s has no supported password hash, so that user cannot log in: "+advice, invalid[0], ref)
		}
		item.Value = strings.Join(users, "\n")
	}
	t.needNewIngress(r, f)
	key := itemName(usersItemPrefix + dataItemKey(ref, string(format)))
	m["basicauth.usersitem"] = key
	items := map[string]project.Item{key: item}
	maps.Copy(items, r.items)
	r.middlewares, r.items = append(slices.Clone(r.middlewares), m), items
}

// usersFile returns a Secret's users as an htpasswd file, or else what is wrong with the Secret.
func (t *translator) usersFile(ref Ref, format usersFormat) (file, fault string) {
	data := t.data[ref]
	keys := slices.Sorted(maps.Keys(data))
	switch {
	case format == nginxMap:
		for _, name := range keys {
			file += name + ":" + strings.TrimSpace(data[name]) + "\n"
		}
		return file, ""
	case format == nginxFile && !slices.Contains(keys, "auth"):
		return "", `has no key "auth": put an htpasswd file there, or set auth-secret-type to auth-map`
	case format == nginxFile:
		return data["auth"], ""
	case data != nil && t.objects[ref].Root.Str("type") == "kubernetes.io/basic-auth":
		if data["username"] == "" || data["password"] == "" || strings.ContainsAny(data["username"], ":\n") {
			return "", "lacks a valid username or password: set both keys"
		}
		hash := sha1.Sum([]byte(data["password"])) // as in Traefik; a salt would change the item in each deployment
		return data["username"] + ":{SHA}" + base64.StdEncoding.EncodeToString(hash[:]), ""
	case len(keys) != 1:
		return "", "does not have exactly one key: put an htpasswd file into a single key, or use the type kubernetes.io/basic-auth"
	}
	return data[keys[0]], ""
}

// isAuthService reports whether an authentication server is behind a Service, and checks that Service. The
// ingress finds its pods when they run, so it can be in another namespace.
func (t *translator) isAuthService(r *route, f field, server url.URL) bool {
	host := strings.ToLower(strings.TrimSuffix(server.Hostname(), "."))
	if !t.isPodNetworkHost(host) {
		if _, err := netip.ParseAddr(host); err != nil && strings.Count(host, ".") == 1 {
			f.warn("%.100s is looked up in DNS, because there is no such namespace: if it is a Service, add .svc to its name", host)
		}
		return false
	}
	name, rest, _ := strings.Cut(host, ".")
	namespace, rest, _ := strings.Cut(rest, ".")
	if !slices.Contains([]string{"", "svc", "svc." + clusterDomain}, rest) {
		r.deny(f, "the authentication server %.100s is not a Service: use a name such as SERVICE.NAMESPACE.svc", host)
		return false
	}
	const unavailable = "so requests get status 503"
	if namespace != "" && namespace != t.Namespace {
		if _, exists := t.Cluster.NamespaceLabels[namespace]; !exists && !t.Offline {
			f.warn("the namespace of the authentication server %.100s is unknown: until it runs, requests get status 503", host)
		}
		return true
	}
	r.uses = append(slices.Clone(r.uses), Ref{Service, name})
	port := cmp.Or(server.Port(), map[string]string{"http": "80", "https": "443"}[server.Scheme])
	switch s := t.service(name); {
	case s == nil:
		f.warn("there is no Service %.100q for the authentication, %s: add it to the manifests", name, unavailable)
	case s.externalName != "":
		r.deny(f, "the authentication server %s has the type ExternalName: use %.100s in the URL", s.ref, s.externalName)
	case !s.headless && !slices.ContainsFunc(s.ports, func(p servicePort) bool { return p.protocol == "tcp" && strconv.Itoa(p.port) == port }):
		f.warn("%s has no TCP port %s, %s: correct the URL", s.ref, port, unavailable)
	}
	return true
}

// isPodNetworkHost reports whether only pods can resolve a host name.
func (t *translator) isPodNetworkHost(host string) bool {
	_, parent, _ := strings.Cut(host, ".")
	_, isNamespace := t.Cluster.NamespaceLabels[parent]
	return !strings.ContainsAny(host, ".:") && host != "localhost" && host != "" || isNamespace || parent == t.Namespace ||
		strings.HasSuffix(host, ".svc") || strings.HasSuffix(host, "."+clusterDomain)
}

// nginxAuth has the auth-* annotations of ingress-nginx that are not translated yet, by name.
type nginxAuth struct {
	root        field
	annotations map[string]field
}

// take returns an annotation and its value, and removes it.
func (a nginxAuth) take(name string) (field, string) {
	f, exists := a.annotations[name]
	if delete(a.annotations, name); !exists {
		f = a.root.get("metadata", "annotations", nginxPrefix+name)
	}
	return f, strings.TrimSpace(f.str())
}

func (t *translator) readNginxAuth(r *route, a nginxAuth) {
	if strings.TrimSpace(a.annotations["auth-type"].node.Str()) == "basic" {
		t.readNginxBasicAuth(r, a)
	}
	if a.annotations["auth-url"].isSet() {
		t.readNginxExternalAuth(r, a)
	}
	for _, name := range slices.Sorted(maps.Keys(a.annotations)) {
		if f := a.annotations[name]; f.isSet() {
			r.lacksProtection(f, "this annotation is not supported, or not by itself: use auth-url, or auth-type basic with auth-secret")
		}
	}
}

// localName returns the name in a reference of the form NAME or NAMESPACE/NAME. Like ingress-nginx, it
// denies one to another namespace.
func (t *translator) localName(r *route, f field, reference string) (name string, ok bool) {
	name = strings.TrimPrefix(reference, t.Namespace+"/")
	if ok = name != "" && !strings.Contains(name, "/"); !ok {
		r.deny(f, "the annotation does not name an object in the namespace of the Ingress: put the object there, and use its name")
	}
	return name, ok
}

func (t *translator) readNginxBasicAuth(r *route, a nginxAuth) {
	a.take("auth-type")
	m := middleware{"basicauth.removeheader": "true"}
	if _, realm := a.take("auth-realm"); realm != "" {
		m["basicauth.realm"] = realm
	}
	format, _ := a.take("auth-secret-type")
	f, reference := a.take("auth-secret")
	if name, ok := t.localName(r, f, reference); ok {
		t.addBasicAuth(r, f, m, name, usersFormat(format.oneOf(string(nginxFile), string(nginxMap))))
	}
}

var headerName = lazy.Regexp(`^[\w-]+$`)

func (t *translator) readNginxExternalAuth(r *route, a nginxAuth) {
	m := middleware{}
	set := func(f field, option, value string) {
		if err := nginxvar.Check(value); err != nil {
			r.deny(f, "%v: see the reference of ingress tags for those that are", err)
		}
		m["authrequest."+option] = value
	}
	setHeader := func(f field, name, value string) {
		if !headerName().MatchString(name) {
			r.deny(f, "%.60q is not a header name: correct it", name)
		}
		set(f, "headers."+strings.ToLower(name), value)
	}
	address, text := a.take("auth-url")
	m["authrequest.address"] = text
	if u, err := nginxvar.ParseURL(text); err != nil {
		r.deny(address, "%v: correct it", err)
	} else if u.Host != "" && t.isAuthService(r, address, url.URL{Scheme: u.Scheme, Host: u.Host}) {
		m["authrequest.network"] = network
	} else if u.Host == "" && !hasOnlyExactHosts(a.root) {
		address.warn("a rule has no exact host, so a client can choose which host's route authenticates it: put a fixed host in the URL")
	}
	t.needNewIngress(r, address)
	if f, method := a.take("auth-method"); method != "" {
		set(f, "method", f.oneOf("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE"))
	}
	_, parameter := a.take("auth-signin-redirect-param")
	if f, signin := a.take("auth-signin"); signin != "" {
		set(f, "authsigninurl", signinURL(signin, cmp.Or(parameter, "rd")))
	}
	if f, names := a.take("auth-response-headers"); names != "" {
		set(f, "authresponseheaders", strings.Join(strings.Fields(names), ""))
	}
	if f, _ := a.take("auth-always-set-cookie"); f.bool() {
		set(f, "alwayssetcookie", "true")
	}
	if f, redirect := a.take("auth-request-redirect"); redirect != "" {
		setHeader(f, "X-Auth-Request-Redirect", redirect)
	}
	if f, reference := a.take("auth-proxy-set-headers"); reference != "" {
		name, ok := t.localName(r, f, reference)
		ref := Ref{ConfigMap, name}
		if r.uses = append(slices.Clone(r.uses), ref); ok && t.objects[ref] == nil {
			r.deny(f, "%s does not exist: add it to the manifests", ref)
		}
		for _, name := range slices.Sorted(maps.Keys(t.data[ref])) {
			setHeader(f, name, strings.TrimSpace(t.data[ref][name]))
		}
	}
	snippet, text := a.take("auth-snippet")
	headers, complete := snippetHeaders(text)
	for _, h := range headers {
		setHeader(snippet, h[0], h[1])
	}
	if !complete {
		r.lacksProtection(snippet, "a directive other than proxy_set_header is not supported: remove it")
	}
	maps.DeleteFunc(a.annotations, func(name string, f field) bool { // every request is checked, over reused connections
		f.ignore()
		return strings.HasPrefix(name, "auth-cache-") || strings.HasPrefix(name, "auth-keepalive")
	})
	r.middlewares = append(slices.Clone(r.middlewares), m)
}

func hasOnlyExactHosts(ingress field) bool {
	rules := ingress.node.All("spec", "rules")
	for _, rule := range rules {
		if host := rule.Str("host"); host == "" || strings.HasPrefix(host, "*") {
			return false
		}
	}
	return len(rules) > 0
}

// signinURL adds the parameter with the requested URL, unless the sign-in URL has it.
func signinURL(signin, parameter string) string {
	_, query, _ := strings.Cut(signin, "?")
	separator := "&"
	switch values, _ := url.ParseQuery(query); {
	case values.Get(parameter) != "":
		return signin
	case len(values) == 0:
		separator = "?"
	}
	return signin + separator + parameter + "=$scheme://$http_host$escaped_request_uri"
}

var setHeaderDirective = lazy.Regexp(`^(?:#.*|proxy_set_header\s+["']?([\w-]+)["']?\s+(?:"([^"\\\n]*)"|'([^'\\\n]*)'|([^\s;"'\\]+))\s*;)`)

// snippetHeaders returns the name and value of each proxy_set_header directive that an nginx snippet starts
// with. complete means that it has nothing else but comments.
func snippetHeaders(snippet string) (headers [][2]string, complete bool) {
	for {
		snippet = strings.TrimSpace(snippet)
		match := setHeaderDirective().FindStringSubmatch(snippet)
		if match == nil {
			return headers, snippet == ""
		}
		if snippet = snippet[len(match[0]):]; match[1] != "" {
			headers = append(headers, [2]string{match[1], match[2] + match[3] + match[4]})
		}
	}
}
