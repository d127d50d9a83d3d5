package kube

import (
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project"
)

// upgraded is a cluster without agents of version 0.4.0.
var upgraded = Cluster{KeepsRoutes: true, FeatureLevel: podLevel, NamespaceLabels: map[string]map[string]string{"default": nil, "sso": nil}}

// released is a cluster of version 0.4.0.
var released = Cluster{FeatureLevel: podLevel - 1}

const olderNodes = "warning a node runs version 0.4.0"

// nginxIngress returns an Ingress for /admin with its backend. The annotations lack their prefix.
func nginxIngress(annotations ...string) string {
	return annotated(ingressTo("i", "a.test", "Prefix", "/admin"), nginxPrefix+strings.Join(annotations, ", "+nginxPrefix)) + webService + web("", "")
}

// traefikRoute returns an IngressRoute for /admin with a Middleware and its backend.
func traefikRoute(middleware string) string {
	return ingressRouteTo("r", "Host(`a.test`) && PathPrefix(`/admin`)", "middlewares: [{name: m}]") + obj(Middleware, "m", "spec: {"+middleware+"}") + webService + web("", "")
}

// playUpgraded accepts unprotected routes, which must not open one whose authentication is broken.
func playUpgraded(t *testing.T, scenarios []scenario) {
	for _, s := range scenarios {
		s.cluster, s.accept = upgraded, true
		t.Run(s.name, s.check)
	}
}

func deniedFor(problem string) []string {
	return want("missing …"+problem, "sourcerange=0.0.0.0/32", "!basicauth", "!authrequest", "!item ")
}

var (
	usersSecret = obj(Secret, "s", `stringData: {auth: "# staff\nann:$2y$hunter:Ann\r\n\nbob:{SHA}hunter\n"}`)
	nginxBasic  = nginxIngress("auth-type: basic", "auth-secret: s")
)

func TestBasicAuthentication(t *testing.T) {
	const users = "=ann:$2y$hunter\nbob:{SHA}hunter live=true"
	traefik := traefikRoute("basicAuth: {secret: s, realm: Staff, headerField: X-User, users: ['cid:{SHA}hunter']}")
	playUpgraded(t, []scenario{
		{name: "htpasswd file", manifests: nginxIngress("auth-type: basic", "auth-secret: default/s", "auth-realm: 'Staff only'") + usersSecret,
			want: want("realm=Staff only", "removeheader=true", "usersitem=users_s.auth-file", "item users_s.auth-file"+users)},
		{name: "map", manifests: nginxIngress("auth-type: basic", "auth-secret: s", "auth-secret-type: auth-map") + obj(Secret, "s", `stringData: {ann: "$2y$hunter\n", bob: '{SHA}hunter'}`), want: want(users)},
		{name: "before the rewrite", manifests: nginxIngress("auth-type: basic", "auth-secret: s", "rewrite-target: /") + usersSecret, want: want("-1.basicauth…-2.replacepath")},
		{name: "one plain password", manifests: nginxBasic + obj(Secret, "s", `stringData: {auth: "ann:{SHA}hunter\nbob:hunter"}`), want: want("warning …entry 2 of secret/s", "=ann:{SHA}hunter live")},
		{name: "only plain passwords", manifests: nginxBasic + obj(Secret, "s", "stringData: {auth: 'ann:hunter'}"), want: deniedFor("no user with a supported")},
		{name: "no Secret", manifests: nginxBasic, want: deniedFor("secret/s does not exist")},
		{name: "no key", manifests: nginxBasic + obj(Secret, "s", "stringData: {users: 'ann:{SHA}hunter'}"), want: deniedFor(`no key "auth"`)},
		{name: "no auth-secret", manifests: nginxIngress("auth-type: basic"), want: deniedFor("auth-secret: the annotation does not name")},
		{name: "another namespace", manifests: nginxIngress("auth-type: basic", "auth-secret: sso/s") + usersSecret, want: deniedFor("namespace of the Ingress")},
		{name: "no Secret, and a snippet", manifests: nginxIngress("auth-type: basic", "auth-secret: s", "auth-tls-secret: x"), want: append(deniedFor("does not exist"), "warning …auth-tls-secret")},
		{name: "Traefik", manifests: traefik + usersSecret, want: want("realm=Staff", "headerfield=X-User", "!removeheader", "!basicauth.secret", users)},
		{name: "Traefik with a password", manifests: traefik + obj(Secret, "s", "type: kubernetes.io/basic-auth, stringData: {username: bob, password: myPassword}"),
			want: want("=bob:{SHA}VBPuJHI7uixaa6LQGWx4s+5GKNE= live")},
		{name: "Traefik without a password", manifests: traefik + obj(Secret, "s", "type: kubernetes.io/basic-auth, stringData: {username: bob}"), want: deniedFor("lacks a valid")},
		{name: "Traefik with two keys", manifests: traefik + obj(Secret, "s", "stringData: {a: hunter, b: hunter}"), want: deniedFor("exactly one key")},
		{name: "Traefik without a Secret", manifests: traefikRoute("basicAuth: {realm: a}"), want: deniedFor("names no Secret")},
	})
	play(t, []scenario{
		{name: "version 0.4.0", cluster: released, manifests: nginxBasic + usersSecret, accept: true, want: want(olderNodes, "missing …later version than 0.4.0", "usersitem=")},
		{name: "converted without its Secret", manifests: nginxBasic, offline: true, want: want("warning …denies all requests until", "usersitem=", "item users_s.auth-file= ")},
		{name: "no auth-type", manifests: nginxIngress("auth-secret: s") + usersSecret, cluster: upgraded, want: want("unprotected …not by itself", "0.0.0.0/32")},
		{name: "an unsupported annotation", manifests: nginxIngress("auth-type: basic", "auth-secret: s", "auth-tls-secret: ca") + usersSecret, cluster: upgraded,
			want: want("unprotected …auth-tls-secret", "0.0.0.0/32", "!item ")},
	})
}

func TestJobFollowsTheSecretOfItsRoute(t *testing.T) {
	for _, manifests := range []string{nginxBasic, nginxBasic + usersSecret} {
		objects, _ := load(t, manifests)
		result := (&Source{Namespace: "default", Objects: Merge(nil, objects, MergeOptions{Project: "shop"}).Objects, Cluster: upgraded}).Run(project.Record{})
		if users := result.Users[Ref{Secret, "s"}]; len(users) != 1 {
			t.Errorf("the Secret affects the jobs %q, want web", users)
		}
	}
}

// Version 0.4.0 served such a route without its authentication.
func TestStoredAcceptedRouteIsNotClosedSilently(t *testing.T) {
	for _, c := range []struct {
		manifests string
		cluster   Cluster
		want      Severity
	}{{nginxBasic, upgraded, Warning}, {nginxBasic + usersSecret, released, Missing}} {
		objects, _ := load(t, c.manifests)
		objects = Merge(nil, objects, MergeOptions{Project: "shop"}).Objects
		for _, o := range objects {
			o.Applied, o.Accepted = o.Kind == Deployment, o.Kind == Ingress
		}
		problems := (&Source{Namespace: "default", Objects: objects, Cluster: c.cluster}).Run(project.Record{}).Problems
		problems = slices.DeleteFunc(problems, func(p Problem) bool { return p.Key == "" }) // see olderNodes
		if len(problems) != 1 || problems[0].Severity != c.want || !strings.Contains(problems[0].Key, "auth-secret") {
			t.Errorf("got %+v, want one problem of auth-secret with the severity %s", problems, severities[c.want])
		}
	}
}

func TestExternalAuthentication(t *testing.T) {
	forwardAuth := func(address string) string { return traefikRoute("forwardAuth: {address: '" + address + "'}") }
	const external, returnTo = "auth-url: 'https://auth.example.org/'", "=$scheme://$http_host$escaped_request_uri\""
	playUpgraded(t, []scenario{
		{name: "oauth2-proxy", manifests: nginxIngress("auth-url: 'https://$host/oauth2/auth'", "auth-signin: 'https://$host/oauth2/start?rd=$escaped_request_uri'", "auth-cache-key: $cookie_a"),
			want: want("authrequest.address=https://$host/oauth2/auth", `authsigninurl=https://$host/oauth2/start?rd=$escaped_request_uri"`, "!authrequest.network")},
		{name: "Authelia", manifests: nginxIngress("auth-url: 'http://authelia.sso.svc.cluster.local/api/authz/auth-request'", "auth-method: GET", "auth-signin: 'https://auth.example.org?rm=$request_method'",
			"auth-response-headers: 'Remote-User, Remote-Name'"), want: want("network=kube", "method=GET", "?rm=$request_method&rd"+returnTo, "authresponseheaders=Remote-User,Remote-Name")},
		{name: "Authentik", manifests: nginxIngress(`auth-url: "http://outpost.sso:9000/auth/nginx\n"`, `auth-snippet: "# a\nproxy_set_header X-Forwarded-Host $http_host;\nproxy_set_header A 'b c';\n"`),
			want: want(`address=http://outpost.sso:9000/auth/nginx"`, "network=kube", "headers.x-forwarded-host=$http_host", "headers.a=b c")},
		{name: "other options", manifests: nginxIngress(external, "auth-signin: 'https://a.test/in'", "auth-signin-redirect-param: to", "auth-request-redirect: /home", "auth-always-set-cookie: 'true'",
			"auth-proxy-set-headers: default/h") + obj(ConfigMap, "h", "data: {X-App: shop}"), want: want("/in?to"+returnTo, "x-auth-request-redirect=/home", "alwayssetcookie=true", "headers.x-app=shop")},
		{name: "no ConfigMap", manifests: nginxIngress(external, "auth-proxy-set-headers: h"), want: deniedFor("configmap/h does not exist")},
		{name: "unknown variable", manifests: nginxIngress(external, "auth-signin: 'https://a.test/$cookie_a'"), want: deniedFor("the variable $cookie_a")},
		{name: "the client chooses the server", manifests: nginxIngress("auth-url: 'https://auth.$host/'"), want: deniedFor("the URL's host")},
		{name: "the client chooses the host", manifests: strings.Replace(nginxIngress("auth-url: 'https://$host/auth'"), "a.test", "*.a.test", 1), want: want("warning …no exact host", "authrequest.address")},
		{name: "an empty auth-url", manifests: nginxIngress("auth-url: ''"), want: want("!authrequest", "!0.0.0.0/32")},
		{name: "a pod's name", manifests: nginxIngress("auth-url: 'http://a-0.a.sso.svc/'"), want: deniedFor("is not a Service")},
		{name: "ExternalName", manifests: nginxIngress("auth-url: 'http://x/'") + obj(Service, "x", "spec: {type: ExternalName, externalName: x.example.org}"), want: append(deniedFor("use x.example.org in the URL"), "warning …service/x: spec.type")},
		{name: "no Service", manifests: nginxIngress("auth-url: 'http://auth/'"), want: want("warning …no Service \"auth\"", "network=kube")},
		{name: "no port", manifests: nginxIngress("auth-url: 'http://web.default:81/'"), want: want("warning …no TCP port 81", "network=kube")},
		{name: "no namespace", manifests: nginxIngress("auth-url: 'http://auth.later.svc/'"), want: want("warning …is unknown", "network=kube")},
		{name: "forwardAuth to a Service", manifests: forwardAuth("http://web/check"), want: want("aliasaddress=http://web/check", "forwardauth.network=kube", "!forwardauth.address")},
		{name: "forwardAuth to a host", manifests: forwardAuth("https://auth.example.org/"), want: want("forwardauth.address", "!forwardauth.network")},
		{name: "forwardAuth to a host or a Service", manifests: forwardAuth("http://authelia.auth:9091/"), want: want("warning …looked up in DNS", "forwardauth.address")},
	})
	play(t, []scenario{
		{name: "another directive", manifests: nginxIngress(external, "auth-snippet: 'proxy_set_header A b; return 200;'"), cluster: upgraded, want: want("unprotected …auth-snippet", "0.0.0.0/32")},
		{name: "no auth-url", manifests: nginxIngress("auth-signin: 'https://a.test/'"), cluster: upgraded, want: want("unprotected …auth-signin", "0.0.0.0/32")},
		{name: "auth-url on 0.4.0", cluster: released, manifests: nginxIngress(external), accept: true, want: want(olderNodes, "missing …later version", "authrequest.address")},
		{name: "forwardAuth to a Service on 0.4.0", cluster: released, manifests: forwardAuth("http://web/"), accept: true, want: want(olderNodes, "missing …later version", "aliasaddress")},
		{name: "forwardAuth to a host on 0.4.0", cluster: released, manifests: forwardAuth("https://auth.example.org/"), want: want(olderNodes, "forwardauth.address")},
	})
}

func FuzzSnippetHeaders(f *testing.F) {
	f.Add("proxy_set_header A $b; # c\nproxy_set_header 'D' \"e;\";")
	f.Add("proxy_set_header A b; deny all;")
	f.Fuzz(func(t *testing.T, snippet string) {
		headers, _ := snippetHeaders(snippet)
		for _, h := range headers {
			if !headerName().MatchString(h[0]) || strings.Contains(h[1], "\n") {
				t.Errorf("%q has the header %q", snippet, h)
			}
		}
	})
}
