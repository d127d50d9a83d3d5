package kube

import (
	"cmp"
	"fmt"
	"net/http/httptest"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	ingress "github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/project"
)

// serve returns what an ingress with the manifests' routes and another job's tags does with a URL: the status
// and target of a redirect, the name of the job or object that gets the request, or "404".
func serve(t *testing.T, manifests, url string, otherTags ...string) string {
	t.Helper()
	objects, _ := load(t, manifests)
	objects = Merge(nil, objects, MergeOptions{Project: "shop"}).Objects
	offers := []ingress.TaggedService{{Origin: ingress.Origin{Job: "other", From: "other", Age: 1}, Tags: otherTags}}
	for _, j := range (&Source{Namespace: "default", Objects: objects, Cluster: upgraded}).Run(project.Record{}).Bundle().Jobs {
		job, err := parseJob(j)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range job.TaskGroups[0].Services {
			offers = append(offers, ingress.TaggedService{Origin: ingress.Origin{Job: j.ID, From: s.Name, Age: 2}, Tags: s.Tags})
		}
	}
	for _, r := range DeclaredRoutes("default", objects) {
		offers = append(offers, ingress.TaggedService{Origin: ingress.Origin{Job: r.Object.Ref.String(), From: r.Object.Name, Age: ingress.NoBackendAge}, Tags: r.Tags, Unavailable: true})
	}
	parts, problems := new(ingress.TagCache).Read(offers)
	table, conflicts := ingress.BuildTable(parts, nil)
	matcher, faults := ingress.Compile(table)
	if len(problems)+len(conflicts)+len(faults) > 0 {
		t.Error(problems, conflicts, faults)
	}
	scheme, _, _ := strings.Cut(url, ":")
	router := matcher.HTTP(scheme, httptest.NewRequest("GET", url, nil), netip.Addr{})
	switch {
	case router == nil:
		return "404"
	case router.TLS != nil && scheme == "http":
		return fmt.Sprint(cmp.Or(router.TLS.RedirectStatus, 302), " to HTTPS")
	}
	for _, name := range router.Middlewares {
		if m := table.Middlewares[name].RedirectRegex; m != nil {
			return fmt.Sprint(m.Status, " ", regexp.MustCompile(m.Regex).ReplaceAllString(url, m.With))
		}
	}
	return router.Job
}

func httpRouteWith(name, host, rule string) string {
	return obj(HTTPRoute, name, "spec: {hostnames: ['"+host+"'], rules: [{"+rule+"}]}")
}

func redirectRule(path, redirect string) string {
	return "matches: [{path: {value: " + path + "}}], filters: [{type: RequestRedirect, requestRedirect: {" + redirect + "}}]"
}

const toWebRule = "backendRefs: [{name: web, port: 80}]"

func TestRedirects(t *testing.T) {
	app := httpRouteWith("app", "a.test", toWebRule) + webService + web("", "")
	for _, c := range []struct{ path, redirect, url, want string }{
		{"/old", "hostname: b.test", "https://a.test:8443/old/x?y", "302 https://b.test:8443/old/x?y"},
		{"/old", "hostname: b.test", "http://a.test/older", "web"},
		{"/old", "hostname: b.test, scheme: https, statusCode: 301", "http://a.test:8080/old", "301 https://b.test/old"},
		{"/old", "port: 8083", "http://a.test:8080/old", "302 http://a.test:8083/old"},
		{"/old", "scheme: http, port: 80, statusCode: 307", "https://a.test/old", "307 http://a.test/old"},
		{"/old", "path: {type: ReplaceFullPath, replaceFullPath: /new$1}", "http://a.test/old/x?y", "302 http://a.test/new%241?y"},
		{"/old/", "path: {type: ReplacePrefixMatch, replacePrefixMatch: /new/}", "http://a.test/old/x?y", "302 http://a.test/new/x?y"},
		{"/old", "path: {replacePrefixMatch: /new}", "http://a.test/old", "302 http://a.test/new"},
		{"/old", "path: {replacePrefixMatch: ''}", "http://a.test/old/x", "302 http://a.test/x"},
		{"/old", "path: {replacePrefixMatch: /}", "http://a.test/old?y", "302 http://a.test/?y"},
		{"/login", "scheme: https", "http://a.test/login", "302 https://a.test/login"},
		{"/login", "scheme: https", "https://a.test/login", "web"},
		{"/login", "scheme: https", "http://a.test/", "web"},
		{"/", "scheme: https, statusCode: 301", "http://a.test/x", "301 to HTTPS"},
		{"/", "scheme: https, statusCode: 301", "https://a.test/x", "web"},
		{"/", "scheme: https, port: 8443", "http://a.test/x", "302 https://a.test:8443/x"},
	} {
		if got := serve(t, httpRouteWith("r", "a.test", redirectRule(c.path, c.redirect))+app, c.url); got != c.want {
			t.Errorf("%s to {%s}: %s gets %q, want %q", c.path, c.redirect, c.url, got, c.want)
		}
	}
	toHTTPS := httpRouteWith("r", "*.a.test", redirectRule("/", "scheme: https, statusCode: 308"))
	onHTTP := withSpec(httpRouteWith("r", "a.test", redirectRule("/old", "hostname: b.test")), "parentRefs: [{name: g, sectionName: http}]")
	for _, c := range []struct{ manifests, url, want string }{
		{toHTTPS, "http://x.y.a.test/p", "308 https://x.y.a.test/p"},
		{toHTTPS, "https://x.a.test/p", "404"},
		{toHTTPS, "http://other.a.test/p", "other"},
		{toHTTPS + httpRouteWith("app", "x.y.a.test", toWebRule) + webService + web("", ""), "http://x.y.a.test/", "308 to HTTPS"},
		{onHTTP, "http://a.test/old", "302 http://b.test/old"},
		{onHTTP, "https://a.test/old", "404"},
		{annotated(onHTTP, "konghq.com/plugins: key-auth"), "http://a.test/old", "httproute/r"},
	} {
		if got := serve(t, c.manifests, c.url, "ingress.host=other.a.test"); got != c.want {
			t.Errorf("%s gets %q, want %q, with %s", c.url, got, c.want, c.manifests)
		}
	}
	redirect := httpRouteWith("r", "a.test", redirectRule("/old", "hostname: b.test"))
	play(t, []scenario{
		{name: "without a backend", manifests: redirect + app, cluster: upgraded, want: want("!redirectregex")},
		{name: "beside a backend", manifests: strings.Replace(redirect, "filters", toWebRule+", filters", 1) + app, cluster: upgraded, want: want("warning …backendRefs: has no effect")},
		{name: "converted", manifests: redirect + app, offline: true, want: want("warning …no job of its own", "redirectregex.regex")},
		{name: "version 0.4.0", cluster: released, manifests: redirect + app, want: want("warning …later version", "redirectregex.regex", "!statuscode")},
		{name: "status on 0.4.0", cluster: released, manifests: httpRouteWith("r", "a.test", redirectRule("/", "scheme: https, statusCode: 301")) + app, want: want("warning …later version", "tls=true", "!redirectstatus")},
		{name: "invalid status", manifests: strings.Replace(redirect, "hostname: b.test", "statusCode: 200", 1), cluster: upgraded, want: want("invalid …statusCode: unknown value")},
		{name: "after a Middleware", manifests: strings.Replace(redirect, "filters: [", "filters: [{type: ExtensionRef, extensionRef: {kind: Middleware, name: m}}, ", 1) + obj(Middleware, "m", "spec: {compress: {}}"),
			cluster: upgraded, want: want("missing …a redirect cannot have this filter")},
	})
}

func TestRedirectToHTTPSClaimsNoHost(t *testing.T) {
	objects, _ := load(t, httpRouteWith("r", "a.test", redirectRule("/", "scheme: https")))
	routes := DeclaredRoutes("default", objects)
	if len(routes) != 1 {
		t.Fatalf("got %d routes, want 1", len(routes))
	}
	parsed, _ := ingress.ParseTags(ingress.TaggedService{Tags: routes[0].Tags})
	for claim := range parsed.HostClaims {
		t.Errorf("it claims %s, which the project that serves the host needs", claim.Match)
	}
}

func TestWildcardOfHTTPRouteCoversAllLabels(t *testing.T) {
	manifests := httpRouteWith("all", "*.a.test", toWebRule) + httpRouteWith("admin", "*.a.test", "matches: [{path: {value: /admin}}]") +
		httpRouteWith("longer", "*.b.a.test", "") + ingressTo("i", "*.i.test", "Prefix", "/") + webService + web("", "")
	for url, want := range map[string]string{
		"http://x.a.test/": "web", "http://x.y.a.test/": "web", "http://X.y.z.A.test/": "web", "http://a.test/": "404", "http://x.y.aatest/": "404",
		"http://x.y.a.test/admin": "httproute/admin", "http://x.y.b.a.test/admin": "httproute/longer",
		"http://other.y.a.test/": "other", "http://x.y.i.test/": "404",
	} {
		if got := serve(t, manifests, url, "ingress.host=other.y.a.test"); got != want {
			t.Errorf("%s gets %q, want %q", url, got, want)
		}
	}
}
