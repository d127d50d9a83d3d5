package kube

import (
	"strings"
	"testing"
)

func TestDeclaredRoutesHaveTheRoutersOfJobs(t *testing.T) {
	manifests := annotated(ingressTo("a", "a.test", "Prefix", "/a"), useRegex) + ingressRouteTo("b", "Host(`b.test`)", "priority: 7") +
		obj(IngressRoute, "redirect", "spec: {entryPoints: [web], routes: [{match: 'Host(`c.test`)', services: [{name: noop@internal, kind: TraefikService}]}]}") +
		gatewayWith(httpsListener) + routeFor("{name: g}", "")
	objects, _ := load(t, manifests)
	s, names := scenario{manifests: manifests, want: want("warning …without a Service")}, ""
	for _, r := range DeclaredRoutes("default", Merge(nil, objects, MergeOptions{Project: "shop"}).Objects) {
		if names += r.Object.Name; r.ExplicitPriority != (r.Object.Name == "b") {
			t.Errorf("%s: ExplicitPriority = %t", r.Object.Ref, r.ExplicitPriority)
		}
		for _, tag := range r.Tags {
			if !strings.Contains(tag, "middlewares") {
				s.want = append(s.want, tag)
			}
		}
	}
	if s.check(t); names != "arb" {
		t.Errorf("got the routes of %q, want those of a, r and b", names)
	}
}

func TestNoJobDeniesRouteThatServersKeep(t *testing.T) {
	admin := strings.Replace(ingressTo("admin", "a.test", "Prefix", "/admin"), "name: web", "name: missing", 1)
	scenario{manifests: admin + ingressTo("root", "a.test", "Prefix", "/") + webService + web("", ""), cluster: Cluster{KeepsRoutes: true},
		want: want("warning …no such Service", "Host(`a.test`)", "!/admin`")}.check(t)
}

func TestLostProtectionNeedsAcceptance(t *testing.T) {
	other := func(kind, name, spec string) string {
		return "{apiVersion: example.org/v1, kind: " + kind + ", metadata: {name: " + name + "}, spec: {" + spec + "}}"
	}
	backend := webService + web("", "")
	admin := ingressTo("i", "a.test", "ImplementationSpecific", "/(admin|metrics)") + backend
	refused, skipped := want("unprotected "), want("warning ")
	play(t, []scenario{
		{name: "path matcher", manifests: annotated(admin, traefikPrefix+"router.pathmatcher: PathRegexp"), want: want("PathRegexp(`/(admin|metrics)`)")},
		{name: "unknown path matcher", manifests: annotated(admin, traefikPrefix+"router.pathmatcher: Glob"), want: want("invalid …unknown value")},
		{name: "unknown matching of a restricted route", manifests: annotated(admin, "haproxy-ingress.github.io/path-type: regex, haproxy-ingress.github.io/whitelist-source-range: 10.0.0.0/8"), want: refused},
		{name: "unknown matching of an open route", manifests: annotated(admin, "haproxy-ingress.github.io/path-type: regex"), want: skipped},
		{name: "misspelled annotation", manifests: annotated(admin, traefikPrefix+"router.middleware: lan"), want: refused},
		{name: "misspelled field", manifests: ingressRouteTo("r", "Host(`a.test`)", "midlewares: [{name: lan}]") + backend, want: refused},
		{name: "policy for a route", manifests: other("AuthPolicy", "p", "targetRef: {kind: HTTPRoute, name: r}"), want: refused},
		{name: "policy for Gateways", manifests: other("TrafficPolicy", "p", "targetRefs: [{kind: Gateway, name: g}]"), want: refused},
		{name: "autoscaler", manifests: other("VerticalPodAutoscaler", "p", "targetRef: {kind: Deployment, name: web}"), want: skipped},
		{name: "health check", manifests: other("HealthCheckPolicy", "p", "targetRef: {kind: Service, name: web}"), want: skipped},
		{name: "backend's TLS", manifests: other("BackendTLSPolicy", "p", "targetRefs: [{kind: Service, name: web}]"), want: skipped},
		{name: "router annotation on a Service", want: want("Host(`a.test`)"),
			manifests: annotated(webService, traefikPrefix+"router.entrypoints: web") + ingressTo("i", "a.test", "Prefix", "/") + web("", "")},
		{name: "default TLSOption", manifests: other("TLSOption", "default", "clientAuth: {secretNames: [ca]}"), want: refused},
		{name: "unused TLSOption", manifests: other("TLSOption", "strict", "clientAuth: {secretNames: [ca]}"), want: skipped},
	})
}
