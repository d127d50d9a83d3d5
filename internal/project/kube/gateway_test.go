package kube

import (
	"slices"
	"strings"
	"testing"
)

const httpsListener = "{name: a, port: 443, protocol: HTTPS, hostname: a.test}"

func gatewayWith(listeners string) string {
	return obj(Gateway, "g", "spec: {listeners: ["+listeners+"]}")
}

func routeFor(parents, hostnames string) string {
	return obj(HTTPRoute, "r", "spec: {parentRefs: ["+parents+"], hostnames: ["+hostnames+"], rules: [{backendRefs: [{name: web, port: 80}]}]}") + webService + web("", "")
}

func foreignGateway(allowed string) string {
	return obj(Gateway, "g, namespace: infra", "spec: {listeners: [{name: a, port: 443, protocol: HTTPS, hostname: a.test, allowedRoutes: {"+allowed+"}}]}")
}

func TestHTTPRouteFollowsItsListeners(t *testing.T) {
	const mesh = "{group: '', kind: Service, name: web}"
	secure, both := gatewayWith(httpsListener), gatewayWith(httpsListener+", {name: b, port: 80, protocol: HTTP, hostname: '*.test'}")
	foreign := routeFor("{name: g, namespace: infra}", "")
	selecting := func(name string) string {
		return foreignGateway("namespaces: {from: Selector, selector: {matchLabels: {kubernetes.io/metadata.name: " + name + "}}}")
	}
	served, detached := want("rule=Host(`a.test`)", "tls=true", "!-2.rule"), want("warning …no listener", "!traefik")
	play(t, []scenario{
		{name: "mesh", manifests: routeFor(mesh, ""), want: want("warning …service mesh", "!traefik")},
		{name: "mesh and Gateway", manifests: secure + routeFor(mesh+", {name: g}", ""), want: append(want("warning …service mesh"), served...)},
		{name: "only HTTPS", manifests: secure + routeFor("{name: g}", ""), want: served},
		{name: "HTTP too", manifests: both + routeFor("{name: g}", "a.test"), want: want("Host(`a.test`)", "!tls=true")},
		{name: "section", manifests: both + routeFor("{name: g, sectionName: a}", ""), want: served},
		{name: "port", manifests: both + routeFor("{name: g, port: 443}", ""), want: served},
		{name: "wildcard of the route", manifests: secure + routeFor("{name: g}", "'*.test'"), want: served},
		{name: "other host", manifests: secure + routeFor("{name: g}", "b.test"), want: detached},
		{name: "other section", manifests: secure + routeFor("{name: g, sectionName: x}", ""), want: detached},
		{name: "TCP listener", manifests: gatewayWith("{name: a, port: 80, protocol: TCP}") + routeFor("{name: g}", ""), want: detached},
		{name: "all namespaces", manifests: foreignGateway("namespaces: {from: All}") + foreign, want: served},
		{name: "only its namespace", manifests: foreignGateway("") + foreign, want: detached},
		{name: "other kinds", manifests: foreignGateway("namespaces: {from: All}, kinds: [{kind: GRPCRoute}]") + foreign, want: detached},
		{name: "selected namespace", manifests: selecting("default") + foreign, want: served},
		{name: "unselected namespace", manifests: selecting("other") + foreign, want: detached},
		{name: "unknown Gateway", manifests: foreign, want: want("warning …for all host names", "rule=PathPrefix")},
		{name: "unreadable Gateway", manifests: routeFor("{name: g, namespace: infra}", "a.test"), want: want("warning …restrictions do not apply")},
		{name: "client certificates", manifests: withSpec(secure, "tls: {frontend: {default: {validation: {mode: AllowValidOnly}}}}") + routeFor("{name: g}", ""),
			want: want("unprotected …client certificates", "!traefik")},
		{name: "Istio's Gateway", manifests: strings.Replace(secure, gatewayGroup, "networking.istio.io", 1), want: want("warning …skipped")},
	})
}

func TestStoredHTTPRouteFollowsGatewayAndOutlastsIt(t *testing.T) {
	var stored []*Object
	apply := func(manifests string, prune bool, wantAction Action, wantRule string) {
		t.Helper()
		objects, problems := Load(read(t, manifests), "default", true)
		merged := Merge(stored, objects["default"], MergeOptions{Project: "shop", Prune: prune})
		stored = merged.Objects
		for _, o := range stored {
			o.Applied = false
		}
		changed := slices.ContainsFunc(merged.Changes, func(c Change) bool { return c.Object().Kind == HTTPRoute && c.Action == wantAction })
		if tags := strings.Join(DeclaredRoutes("default", stored)[0].Tags, " "); !changed || !strings.Contains(tags, "rule="+wantRule) || len(problems) > 0 || len(objects) > 1 {
			t.Errorf("tags %s, problems %v, %s: %t; want the rule %s", tags, problems, wantAction, changed, wantRule)
		}
	}
	apply(routeFor("{name: g}", ""), false, Created, "PathPrefix")
	apply(gatewayWith(httpsListener), false, Configured, "Host(`a.test`)")
	apply(routeFor("{name: g}", ""), true, Unchanged, "Host(`a.test`)")
	apply(foreignGateway("namespaces: {from: All}")+routeFor("{name: g, namespace: infra}", ""), false, Configured, "Host(`a.test`)")
}
