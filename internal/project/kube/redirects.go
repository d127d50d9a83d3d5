// This file translates the RequestRedirect filter of HTTPRoutes. A redirect has no backend, and so no job:
// the servers pass it to the ingress as a DeclaredRoute.

package kube

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/internal/project/kube/manifest"
)

// urlOrigin matches the start of a URL. Its groups are the scheme, the host, and the port with its colon.
const urlOrigin = `^(\w+)://(\[[^\]]*\]|[^/:]*)(:[^/]*)?`

// redirect returns the middleware that redirects the URLs which match an expression.
func (t *translator) redirect(pattern, target string, status int) middleware {
	m := middleware{"redirectregex.regex": pattern, "redirectregex.replacement": target}
	if !t.Cluster.hasOlderNodes() {
		m["redirectregex.statuscode"] = strconv.Itoa(status)
	}
	if status == http.StatusMovedPermanently || status == http.StatusPermanentRedirect {
		m["redirectregex.permanent"] = "true" // for version 0.4.0, which ignores statuscode
	}
	return m
}

func redirectStatus(redirect field) int {
	status, _ := strconv.Atoi(redirect.get("statusCode").oneOf("302", "301", "303", "307", "308"))
	return status
}

// addRedirect makes a route redirect. prefix is the path that it matches.
func (t *translator) addRedirect(r *route, rule httpRule, prefix string, listeners []Listener) {
	f := rule.redirect
	if i := slices.IndexFunc(rule.filters, func(filter field) bool { return filter.get("extensionRef").exists() }); i >= 0 {
		r.deny(rule.filters[i], "a redirect cannot have this filter: remove it")
	}
	scheme, port := "${1}", "${3}"
	if f.get("scheme").exists() {
		scheme, port = f.get("scheme").oneOf("https", "http"), ""
	}
	switch number := f.get("port").port(); {
	case number == 80 && scheme == "http", number == 443 && scheme == "https":
	case number != 0:
		port = ":" + strconv.Itoa(number)
	}
	pattern, to := "", ""
	path := f.get("path")
	if path.ignore("type"); path.get("replaceFullPath").exists() {
		pattern, to = `[^?]*`, "/"+strings.TrimPrefix(path.get("replaceFullPath").str(), "/")
	} else if replacement := path.get("replacePrefixMatch"); replacement.exists() {
		pattern, to = replacePrefix(prefix, replacement.str())
	}
	to = strings.ReplaceAll(to, "$", "%24") // it would refer to a group
	target := scheme + "://" + cmp.Or(readHost(f.get("hostname")), "${2}") + port + to + "${4}"
	r.middlewares, r.redirects = append(slices.Clone(r.middlewares), t.redirect(urlOrigin+pattern+"(.*)", target, redirectStatus(f))), true
	r.options = map[string]string{"entrypoints": "web,websecure"} // naming them spares a prior redirect to HTTPS
	if redirectsToHTTPS(f.node) || !slices.ContainsFunc(listeners, func(l Listener) bool { return l.TLS || l.Name == "" && l.Port == 0 }) {
		r.options["entrypoints"] = "web"
	}
	switch {
	case redirectsAllToHTTPS(rule.node):
		if redirectStatus(f) != http.StatusFound {
			t.canUse(f.get("statusCode"))
		}
	case t.Offline:
		f.warn("a redirect has no job of its own, so it is left out unless a job has a broader route: use `cluster kube apply`")
	case !t.Cluster.KeepsRoutes && t.Cluster.hasOlderNodes():
		f.warn("a redirect needs a later version than 0.4.0 on all servers, unless a job has a broader route: upgrade them")
	}
}

// redirectsToHTTPS reports whether a redirect changes only the scheme and port, so that it is meant for HTTP.
func redirectsToHTTPS(redirect *manifest.Node) bool {
	return redirect.Str("scheme") == "https" && redirect.Get("hostname") == nil && redirect.Get("path") == nil
}

// redirectsAllToHTTPS reports whether a rule redirects all requests of its hosts to their HTTPS port.
func redirectsAllToHTTPS(rule *manifest.Node) bool { return httpsRedirectOf(rule) != nil }

func httpsRedirectOf(rule *manifest.Node) *manifest.Node {
	matches := rule.All("matches")
	if len(matches) > 0 && !slices.ContainsFunc(matches, func(m *manifest.Node) bool {
		return cmp.Or(m.Str("path", "value"), "/") == "/" && cmp.Or(m.Str("path", "type"), "PathPrefix") == "PathPrefix" &&
			m.Get("method").IsEmpty() && m.Get("headers").IsEmpty() && m.Get("queryParams").IsEmpty()
	}) {
		return nil
	}
	for _, filter := range rule.All("filters") {
		if redirect := filter.Get("requestRedirect"); filter.Str("type") == "RequestRedirect" && redirectsToHTTPS(redirect) && cmp.Or(redirect.Str("port"), "443") == "443" {
			return redirect
		}
	}
	return nil
}

// noteRedirects notes the hosts that an HTTPRoute redirects to HTTPS, with the status. "" stands for all.
func (t *translator) noteRedirects(root field) {
	for _, rule := range root.node.All("spec", "rules") {
		redirect := httpsRedirectOf(rule)
		if redirect == nil {
			continue
		}
		status, _ := strconv.Atoi(redirect.Str("statusCode")) // addRedirect checks it
		hosts := root.node.All("spec", "hostnames")
		if len(hosts) == 0 {
			hosts = []*manifest.Node{{}}
		}
		for _, host := range hosts {
			t.redirected[host.Text] = httpsRedirect{root.object.Ref, cmp.Or(status, http.StatusFound)}
		}
	}
}

// httpsRedirect is the redirect of a host to HTTPS, or zero.
type httpsRedirect struct {
	source Ref
	status int
}

// redirectToHTTPS returns the most specific one for a host.
func (t *translator) redirectToHTTPS(host string) httpsRedirect {
	found := t.redirected[host]
	for rest := host; found.status == 0 && rest != ""; {
		_, rest, _ = strings.Cut(rest, ".")
		found = t.redirected["*."+rest]
	}
	return cmp.Or(found, t.redirected[""])
}
