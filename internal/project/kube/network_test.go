package kube

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project"
)

// annotated adds annotations to the first object.
func annotated(manifests, annotations string) string {
	return strings.Replace(manifests, "metadata: {", "metadata: {annotations: {"+annotations+"}, ", 1)
}

func TestServices(t *testing.T) {
	onePod := func(selector string) string {
		return obj(Service, "s", "spec: {ports: [{port: 80}], selector: {"+selector+"}}") +
			workloadWith(StatefulSet, "db", "", "", "") + workloadWith(StatefulSet, "other", "", "", "")
	}
	service := func(name, spec string) string { return obj(Service, name, "spec: {selector: {app: web}, "+spec+"}") }
	balancer := func(annotations string) string {
		return annotated(service("s", "type: LoadBalancer, ports: [{port: 80}]"), annotations) + web("", "")
	}
	named := func(name, port string) string {
		return strings.Replace(workloadWith(Deployment, name, "", "", "ports: [{name: http, containerPort: "+port+"}]"), "{app: "+name+"}", "{app: web}", 1)
	}
	play(t, []scenario{
		{name: "port map", manifests: webService + web("", ""), want: want(`alias "web" { port { name = "http" port = 80 to = 8080 protocol = "tcp" } }`, `domain = "cluster.local"`)},
		{name: "named ports differ by workload", manifests: service("s", "ports: [{port: 80, targetPort: http}]") + named("a", "1") + named("b", "2"),
			want: want(`job "a" …port = 80 to = 1 `, `job "b" …port = 80 to = 2 `)},
		{name: "unknown port name", manifests: service("s", "ports: [{port: 80, targetPort: http}]") + web("", ""), want: want("warning …leads nowhere", "!alias")},
		{name: "headless", manifests: service("s", "clusterIP: None, publishNotReadyAddresses: true") + web("", ""), want: want(`alias "s" { headless = true publish_not_ready = true }`)},
		{name: "NodePort", manifests: service("s", "type: NodePort, ports: [{port: 80}, {port: 81, nodePort: 30001}]") + web("", ""), want: want("port = 80 …node_ports = [3…port = 81 …node_ports = [30001]")},
		{name: "LoadBalancer", manifests: service("s", "type: LoadBalancer, ports: [{port: 53, protocol: UDP}]") + service("t", "type: LoadBalancer, ports: [{port: 53}]") + web("", ""),
			want: want(`protocol = "udp" node_ports = [53]`, `protocol = "tcp" node_ports = [53]`)},
		{name: "port of two LoadBalancers", manifests: service("s", "type: LoadBalancer, ports: [{port: 53}]") + service("t", "type: LoadBalancer, ports: [{port: 53}]") + web("", ""),
			want: want("missing …service/s has port 53 of the nodes too")},
		{name: "source ranges", manifests: service("s", "type: LoadBalancer, loadBalancerSourceRanges: [10.0.0.0/8], ports: [{port: 80}]") + web("", ""), want: want("unprotected …not enforced")},
		{name: "private load balancer class", manifests: service("s", "type: LoadBalancer, loadBalancerClass: tailscale, ports: [{port: 80}]") + web("", ""), want: want("unprotected …loadBalancerClass: the ports are open")},
		{name: "other load balancer class", manifests: service("s", "type: LoadBalancer, loadBalancerClass: metallb, ports: [{port: 80}]") + web("", ""), want: want("warning …loadBalancerClass: has no effect")},
		{name: "private address pool", manifests: balancer("metallb.universe.tf/address-pool: internal"), want: want("unprotected …the ports are open")},
		{name: "fixed addresses", manifests: balancer("metallb.io/loadBalancerIPs: 10.0.0.1, lbipam.cilium.io/ips: 10.0.0.1, io.cilium/lb-ipam-ips: 10.0.0.1, metallb.io/address-pool: a"),
			want: want("warning …loadBalancerIPs: has no effect", "io/ips: has no effect", "ipam-ips: has no effect", "address-pool: has no effect")},
		{name: "TLS at the load balancer", manifests: balancer("service.beta.kubernetes.io/aws-load-balancer-ssl-cert: arn"), want: want("unprotected …TLS is not terminated")},
		{name: "firewall of the load balancer", manifests: balancer("service.beta.kubernetes.io/aws-load-balancer-security-groups: sg"), want: want("unprotected …not enforced")},
		{name: "public load balancer", manifests: balancer("service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing, load-balancer.hetzner.cloud/use-private-ip: 'true'")},
		{name: "ExternalName", manifests: obj(Service, "db", "spec: {type: ExternalName, externalName: db.example.org.}") + web("", ""), want: want(`alias "db" { target = "db.example.org" }`, "warning …only the pods of namespace default")},
		{name: "one pod by name", manifests: onePod("statefulset.kubernetes.io/pod-name: db-1"), want: want(`job "db" …alias "s" { index = 1 port`, `!job "other" …alias`)},
		{name: "one pod by index", manifests: onePod("app: db, apps.kubernetes.io/pod-index: '0'"), want: want(`job "db" …alias "s" { index = 0 port`, `!job "other" …alias`)},
		{name: "a name and another index", manifests: onePod("statefulset.kubernetes.io/pod-name: db-1, apps.kubernetes.io/pod-index: '0'"), want: want("warning …no workload's pods", "!alias")},
		{name: "one pod with an older node", manifests: onePod("statefulset.kubernetes.io/pod-name: db-1"), cluster: Cluster{FeatureLevel: 2},
			want: want("warning …pods do not have the label", "warning a node runs version 0.4.0", "!alias", "!yet")},
		{name: "no workload", manifests: webService, want: want("warning …no workload's pods have these labels")},
	})
}

func TestNetworkPolicies(t *testing.T) {
	policy := func(spec string) string {
		return obj(NetworkPolicy, "p", "spec: {"+spec+"}") + web("", "ports: [{name: http, containerPort: 8080}]")
	}
	play(t, []scenario{
		{name: "default deny", manifests: policy("podSelector: {}"), want: want("network_policy { isolate_ingress = true }")},
		{name: "other pods", manifests: policy("podSelector: {matchLabels: {app: db}}"), want: want("!network_policy")},
		{name: "one pod of a workload", manifests: policy("podSelector: {matchLabels: {statefulset.kubernetes.io/pod-name: db-0}}"), want: want("unprotected …podSelector: pods do not have the label")},
		{name: "all peers but one pod", manifests: policy("ingress: [{from: [{podSelector: {matchExpressions: [{key: apps.kubernetes.io/pod-index, operator: NotIn, values: ['0']}]}}]}]"),
			want: want("unprotected …from[0].podSelector: pods do not have the label")},
		{name: "the pods of all jobs", manifests: obj(NetworkPolicy, "p", "spec: {podSelector: {matchExpressions: [{key: job-name, operator: Exists}]}}") +
			obj(CronJob, "c", "spec: {schedule: '@daily', jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: 'app:1'}]}}}}}"), want: want("isolate_ingress = true")},
		{name: "policies add up", manifests: policy("policyTypes: [Ingress, Egress]") + obj(NetworkPolicy, "q", "spec: {ingress: [{}]}"), want: want("network_policy { isolate_egress = true }")},
		{name: "ports and peers", manifests: policy("ingress: [{ports: [{port: http}, {port: 1, endPort: 9, protocol: UDP}], from: [{podSelector: {matchLabels: {a: b}}}, {namespaceSelector: {}}]}]," +
			"egress: [{to: [{ipBlock: {cidr: 10.0.0.1/8, except: [10.1.0.0/16]}}]}]"),
			want: want(`ingress { ports = ["tcp/8080", "udp/1-9"] peer { namespace = "default" selector = "a=b" } peer { namespace = "*" } }`, `egress { peer { cidr = "10.0.0.0/8" except = ["10.1.0.0/16"] } }`)},
		{name: "namespaces by name and label", manifests: policy("ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: a}}}, {namespaceSelector: {matchLabels: {team: x}}}]}]"),
			cluster: Cluster{NamespaceLabels: map[string]map[string]string{"b": {"team": "x"}, "c": nil}}, want: want(`ingress { peer { namespace = "a" } peer { namespace = "b" } }`)},
		{name: "an unknown namespace allows nothing", manifests: policy("ingress: [{from: [{namespaceSelector: {matchLabels: {team: x}}}]}]"), want: want("warning …allows nothing", "{ isolate_ingress = true }")},
		{name: "an unknown port allows nothing", manifests: policy("ingress: [{ports: [{port: other}]}]"), want: want("{ isolate_ingress = true }")},
		{name: "named port in this namespace", manifests: policy("egress: [{to: [{podSelector: {}}], ports: [{port: http}]}]"), want: want(`egress { ports = ["tcp/8080"]`)},
		{name: "named port in another namespace", manifests: policy("egress: [{to: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: db}}}], ports: [{port: postgres}]}]"),
			want: want("warning …egress[0].ports: port names are resolved only in this namespace")},
		{name: "misspelled restriction", manifests: policy("ingress: [{form: [{podSelector: {}}]}]"), want: want("unprotected …did you mean from?")},
		{name: "host network", manifests: obj(NetworkPolicy, "p", "spec: {}") + web("hostNetwork: true,", ""), want: want("unprotected …host network")},
	})
}

func TestRoutes(t *testing.T) {
	backend := webService + web("", "")
	ingress := func(annotations, path string) string {
		return strings.Replace(obj(Ingress, "i", "spec: {rules: [{host: a.example.org, http: {paths: [{"+path+", backend: {service: {name: web, port: {name: http}}}}]}}]}"),
			"{name: i}", "{name: i, annotations: {"+annotations+"}}", 1) + backend
	}
	traefik := func(middleware string) string {
		return obj(IngressRoute, "r", "spec: {entryPoints: [websecure], tls: {certResolver: le}, routes: [{match: 'Host(`a.example.org`)', middlewares: [{name: m}], services: [{name: web, port: 80}]}]}") + middleware + backend
	}
	const digestAuth = "nginx.ingress.kubernetes.io/auth-type: digest"
	play(t, []scenario{
		{name: "a prefix matches whole segments", manifests: ingress("", "path: /api/, pathType: Prefix"),
			want: want(`service { name = "web" port = "8080"`, "rule=Host(`a.example.org`) && (Path(`/api`) || PathPrefix(`/api/`))")},
		{name: "an exact path", manifests: ingress("", "path: /api, pathType: Exact"), want: want("&& Path(`/api`)\"")},
		{name: "a path cannot extend the rule", manifests: ingress("", "path: '/a`) || Path(`/'"), want: want("missing …left out", "!traefik")},
		{name: "rewrite", manifests: ingress("nginx.ingress.kubernetes.io/rewrite-target: /$2", "path: '/a(/|$)(.*)'"), want: want("PathRegexp(`(?i)^/a(/|$)(.*)`)", "replacement=/$${2}")},
		{name: "a path is not rewritten to itself", manifests: ingress("nginx.ingress.kubernetes.io/rewrite-target: /", "path: /"), want: want("PathPrefix(`/`)", "!replacepath")},
		{name: "a constant target replaces the whole path", manifests: ingress("nginx.ingress.kubernetes.io/rewrite-target: /", "path: /a"), want: want("regex=(?i)^/a.*\"", "replacement=/\"")},
		{name: "HTTP beside HTTPS", manifests: strings.Replace(ingress("nginx.ingress.kubernetes.io/ssl-redirect: 'false'", "path: /"), "spec: {", "spec: {tls: [{hosts: [a.example.org]}],", 1),
			want: want("warning …ssl-redirect: has no effect")},
		{name: "HTTP alone", manifests: ingress("nginx.ingress.kubernetes.io/ssl-redirect: 'false'", "path: /"), want: want("!tls=true")},
		{name: "gRPC backend", manifests: ingress("nginx.ingress.kubernetes.io/backend-protocol: GRPC", "path: /"), want: want("scheme=h2c")},
		{name: "FastCGI backend", manifests: ingress("nginx.ingress.kubernetes.io/backend-protocol: FCGI", "path: /"), want: want("warning …backend-protocol: has no effect")},
		{name: "allowlist", manifests: ingress("nginx.ingress.kubernetes.io/whitelist-source-range: '10.0.0.0/8, ::1'", "path: /"), want: want("ipallowlist.sourcerange=10.0.0.0/8,::1", ".middlewares=i-")},
		{name: "authentication", manifests: ingress(digestAuth, "path: /"), want: want("unprotected …the route is left out", "!traefik")},
		{name: "a broader route does not get the requests", manifests: ingress(digestAuth, "path: /admin, pathType: Prefix") + obj(Ingress, "all", "spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}"),
			want: want("unprotected …left out", "ipallowlist.sourcerange=0.0.0.0/32…Path(`/admin`)")},
		{name: "wildcard certificate", manifests: strings.Replace(ingress("", "path: /"), "spec: {", "spec: {tls: [{hosts: ['*.example.org']}],", 1), want: want("tls=true")},
		{name: "internal class", manifests: ingress("kubernetes.io/ingress.class: nginx-internal", "path: /"), want: want("warning …any client that reaches it")},
		{name: "accepted without authentication", manifests: ingress(digestAuth, "path: /"), accept: true, want: want("warning …served without it", "rule=Host")},
		{name: "unknown annotation", manifests: ingress("nginx.ingress.kubernetes.io/enable-cors: 'true', example.org/owner: a", "path: /"), want: want("warning …enable-cors: has no effect", "!owner")},
		{name: "HTTPRoute", manifests: obj(HTTPRoute, "r", "spec: {parentRefs: [{name: g}], hostnames: ['*.example.org'], rules: [{backendRefs: [{name: web, port: 80}],"+
			"matches: [{path: {value: /a}, method: GET, headers: [{name: X, value: z}]}], filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}]}]}") + backend,
			want: want("Host(`*.example.org`) && (Path(`/a`) || PathPrefix(`/a/`)) && Method(`GET`) && Header(`X`, `z`)", "regex=^/a/?(.*)")},
		{name: "HTTPS listener", manifests: obj(HTTPRoute, "r", "spec: {parentRefs: [{name: g, sectionName: https}], rules: [{backendRefs: [{name: web, port: 80}]}]}") + backend, want: want("warning …for all host names", "tls=true")},
		{name: "redirect to HTTPS", manifests: obj(HTTPRoute, "r", "spec: {hostnames: [a.example.org], rules: [{backendRefs: [{name: web, port: 80}]}]}") + backend +
			obj(HTTPRoute, "s", "spec: {rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}]}"), want: want("tls=true")},
		{name: "a rule without a backend denies", manifests: obj(HTTPRoute, "r", "spec: {rules: [{matches: [{path: {value: /metrics}}]}, {backendRefs: [{name: web, port: 80}]}]}") + backend,
			want: want("warning …not served", "sourcerange=0.0.0.0/32…Path(`/metrics`)")},
		{name: "too many routes", manifests: obj(HTTPRoute, "r", "spec: {hostnames: ["+strings.Repeat("a,", 200)+"], rules: [{backendRefs: [{name: web}], matches: ["+strings.Repeat("{},", 200)+"]}]}") + backend,
			want: want("invalid …more than 250 routes")},
		{name: "canary", manifests: ingress("nginx.ingress.kubernetes.io/canary: 'true'", "path: /"), want: want("warning …left out", "!traefik")},
		{name: "unknown filter", manifests: obj(HTTPRoute, "r", "spec: {rules: [{backendRefs: [{name: web, port: 80}], filters: [{type: ExtensionRef, extensionRef: {kind: Login}}]}]}") + backend,
			want: want("unprotected …left out", "!traefik")},
		{name: "IngressRoute", manifests: traefik(obj(Middleware, "m", "spec: {chain: {middlewares: [{name: n}]}}") + obj(Middleware, "n", "spec: {headers: {frameDeny: true, customRequestHeaders: {X-A: ''}}}")),
			want: want("headers.customrequestheaders.X-A=\"", "headers.framedeny=true", "entrypoints=websecure", "tls=true")},
		{name: "missing middleware", manifests: traefik(""), want: want(`unprotected …no Middleware "m"`, "!traefik")},
		{name: "circular chain", manifests: traefik(obj(Middleware, "m", "spec: {chain: {middlewares: [{name: m}, {name: m}]}}")), want: want("unprotected …circular", "!traefik")},
		{name: "digestAuth", manifests: traefik(obj(Middleware, "m", "spec: {digestAuth: {secret: s}}")), want: want("unprotected …use basicAuth", "!traefik")},
	})
}

const (
	useRegex = "nginx.ingress.kubernetes.io/use-regex: 'true'"
	toWeb    = "{service: {name: web, port: {number: 80}}}"
)

// ingressTo returns an Ingress with one path, which leads to the Service "web".
func ingressTo(name, host, pathType, path string) string {
	return obj(Ingress, name, fmt.Sprintf("spec: {rules: [{host: '%s', http: {paths: [{path: '%s', pathType: %s, backend: %s}]}}]}", host, path, pathType, toWeb))
}

// ingressRouteTo returns an IngressRoute with one route, which leads to the Service "web". more are
// further fields of the route.
func ingressRouteTo(name, rule, more string) string {
	return obj(IngressRoute, name, "spec: {routes: [{match: '"+rule+"', services: [{name: web, port: 80}], "+more+"}]}")
}

// withSpec adds fields to the spec of the first object.
func withSpec(manifests, fields string) string {
	return strings.Replace(manifests, "spec: {", "spec: {"+fields+", ", 1)
}

func TestRoutePrecedence(t *testing.T) {
	const specific = "ImplementationSpecific"
	matching := func(name, match string) string {
		return obj(HTTPRoute, name, "spec: {hostnames: [a.test], rules: [{matches: [{"+match+"}], backendRefs: [{name: web, port: 80}]}]}")
	}
	for name, manifests := range map[string]string{
		"IngressRoute over Ingress":       ingressRouteTo("high", "Host(`a.test`) && PathPrefix(`/a`)", "") + ingressTo("low", "a.test", "Prefix", "/"),
		"Ingress over IngressRoute":       ingressTo("high", "a.test", "Prefix", "/a/b") + ingressRouteTo("low", "Host(`a.test`) && PathPrefix(`/a`)", ""),
		"priority over Ingress":           ingressRouteTo("high", "Host(`a.test`)", "priority: 100") + ingressTo("low", "a.test", "Prefix", "/a"),
		"priority over a longer rule":     ingressRouteTo("high", "PathPrefix(`/a`)", "priority: 100") + ingressRouteTo("low", "Host(`a.test`) && PathPrefix(`/a`)", ""),
		"priority of an Ingress":          annotated(ingressTo("high", "a.test", "Prefix", "/"), "traefik.ingress.kubernetes.io/router.priority: '100'") + ingressTo("low", "a.test", "Prefix", "/a"),
		"wildcard over catch-all":         ingressTo("high", "*.test", "Prefix", "/") + ingressRouteTo("low", "PathPrefix(`/`)", ""),
		"path without host":               ingressTo("high", "", "Prefix", "/a") + ingressRouteTo("low", "PathPrefix(`/`)", ""),
		"host over wildcard":              ingressTo("high", "a.test", "Prefix", "/") + ingressTo("low", "*.test", "Prefix", "/a/long/path"),
		"exact over prefix":               ingressTo("high", "a.test", "Exact", "/a") + ingressTo("low", "a.test", "Prefix", "/a/"),
		"longer path over expression":     ingressTo("high", "a.test", specific, "/admin") + annotated(ingressTo("low", "a.test", specific, "/(.*)"), useRegex),
		"a prefix counts its final slash": ingressTo("high", "a.test", "Prefix", "/api") + annotated(ingressTo("low", "a.test", specific, "/(.*)"), useRegex),
		"method over headers":             matching("high", "method: GET") + matching("low", "headers: [{name: A, value: a}, {name: B, value: b}]"),
		"header over query":               matching("high", "headers: [{name: A, value: a}]") + matching("low", "queryParams: [{name: a, value: a}, {name: b, value: b}]"),
		"path over default backend":       ingressTo("high", "a.test", "Prefix", "/") + obj(Ingress, "low", "spec: {rules: [{host: a.test}], defaultBackend: "+toWeb+"}"),
	} {
		objects, _ := load(t, manifests+webService+web("", ""))
		source := &Source{Namespace: "default", Objects: Merge(nil, objects, MergeOptions{Project: "shop"}).Objects}
		job := string(source.Run(project.Record{}).Bundle().Jobs[0].HCL)
		priority := func(object string) (highest int) {
			for _, match := range regexp.MustCompile(`routers\.`+object+`-[^.]+\.priority=(\d+)`).FindAllStringSubmatch(job, -1) {
				n, _ := strconv.Atoi(match[1])
				highest = max(highest, n)
			}
			return highest
		}
		if high, low := priority("high"), priority("low"); high <= low || low == 0 {
			t.Errorf("%s: the priorities are %d and %d", name, high, low)
		}
	}
}

func TestIngressPaths(t *testing.T) {
	backend := webService + web("", "")
	expression := annotated(ingressTo("e", "a.test", "Prefix", "/login"), useRegex)
	play(t, []scenario{
		{name: "ImplementationSpecific is a string prefix", manifests: ingressTo("i", "a.test", "ImplementationSpecific", "/admin") + backend, want: want("&& PathPrefix(`/admin`)")},
		{name: "so is Traefik's Prefix", manifests: withSpec(ingressTo("i", "a.test", "Prefix", "/admin"), "ingressClassName: traefik") + backend, want: want("&& PathPrefix(`/admin`)")},
		{name: "a plain path as an expression", manifests: expression + backend, want: want("PathRegexp(`(?i)^/login`)")},
		{name: "expressions apply to the whole host", manifests: ingressTo("a", "a.test", "ImplementationSpecific", "/a/.*") + ingressTo("b", "b.test", "Exact", "/b") + expression + backend,
			want: want("PathRegexp(`(?i)^/a/.*`)", "Path(`/b`)")},
		{name: "lookahead", manifests: annotated(ingressTo("i", "a.test", "Prefix", "/(?!a)"), useRegex) + backend, want: want("missing …RE2", "!traefik")},
		{name: "Traefik ignores nginx's rewrite", manifests: annotated(withSpec(ingressTo("i", "a.test", "Prefix", "/a"), "ingressClassName: traefik"), "nginx.ingress.kubernetes.io/rewrite-target: /") + backend,
			want: want("warning …rewrite-target: has no effect", "!replacepath", "!PathRegexp")},
		{name: "the default backend serves the hosts of the rules", manifests: withSpec(ingressTo("i", "a.test", "Prefix", "/a"), "tls: [{hosts: [a.test]}], defaultBackend: "+toWeb) + backend,
			want: want("-2.rule=Host(`a.test`) && PathPrefix(`/`)", "-2.tls=true", "!rule=PathPrefix")},
		{name: "the default backend is not needed", manifests: withSpec(ingressTo("i", "a.test", "Prefix", "/"), "defaultBackend: "+toWeb) + backend, want: want("!-2.rule")},
	})
}

func TestLeftOutRoutesAreDenied(t *testing.T) {
	backend := webService + web("", "")
	root := ingressTo("root", "a.test", "Prefix", "/") + backend
	admin := ingressTo("admin", "a.test", "Prefix", "/admin")
	to := func(service string) string { return strings.Replace(admin, "name: web", "name: "+service, 1) }
	const denied = "sourcerange=0.0.0.0/32…Path(`/admin`)"
	play(t, []scenario{
		{name: "second host of a rule", manifests: ingressRouteTo("a", "Host(`a.test`) || Host(`b.test`)", "") + ingressRouteTo("b", "Host(`b.test`)", "priority: 100, middlewares: [{name: m}]") + backend,
			want: want("unprotected …no Middleware", "0.0.0.0/32…rule=Host(`b.test`)")},
		{name: "another namespace may serve the host", manifests: annotated(admin, "nginx.ingress.kubernetes.io/auth-tls-secret: x") + backend, want: want("unprotected …left out", denied)},
		{name: "no Service", manifests: to("deny") + root, want: want("warning …no such Service", denied)},
		{name: "no pods", manifests: to("deny") + obj(Service, "deny", "spec: {ports: [{port: 80}]}") + root, want: want("warning …leads nowhere", denied)},
		{name: "no port", manifests: strings.Replace(admin, "80", "81", 1) + root, want: want("warning …no such TCP port", denied)},
		{name: "ExternalName", manifests: to("x") + obj(Service, "x", "spec: {type: ExternalName, externalName: x.test}") + root, want: want("warning …ExternalName", denied)},
		{name: "resource", manifests: strings.Replace(admin, toWeb, "{resource: {kind: Bucket}}", 1) + root, want: want("warning …only a Service", denied)},
		{name: "Traefik's own service", manifests: obj(IngressRoute, "r", "spec: {routes: [{match: 'Host(`a.test`) && (Path(`/admin`) || Path(`/b`))', services: [{name: noop@internal, kind: TraefikService}]}]}") + root,
			want: want("warning …without a Service", denied)},
		{name: "HTTPRoute without any backend", manifests: obj(HTTPRoute, "r", "spec: {hostnames: [a.test], rules: [{matches: [{path: {value: /admin}}]}]}") + root, want: want("warning …not served", denied)},
		{name: "other host", manifests: to("deny") + ingressTo("b", "b.test", "Prefix", "/") + backend, want: want("warning …no such Service", "!0.0.0.0/32")},
		{name: "other path", manifests: to("deny") + ingressTo("b", "a.test", "Prefix", "/b") + backend, want: want("warning …no such Service", "!0.0.0.0/32")},
		{name: "other entry point", manifests: withSpec(ingressRouteTo("a", "Host(`a.test`)", ""), "entryPoints: [websecure]") +
			obj(IngressRoute, "r", "spec: {entryPoints: [web], routes: [{match: 'Host(`a.test`)', priority: 100}]}") + backend, want: want("warning …without a Service", "!0.0.0.0/32")},
		{name: "the same rule is served", manifests: obj(HTTPRoute, "r", "spec: {hostnames: [a.test], rules: [{}]}") + ingressTo("all", "", "Prefix", "/") + root, want: want("warning …not served", "!0.0.0.0/32")},
	})
}

func TestRouteOptions(t *testing.T) {
	pods := web("", "")
	ingress := ingressTo("i", "a.test", "Prefix", "/")
	traefik := withSpec(ingress, "ingressClassName: traefik")
	httpsService := strings.Replace(webService, "name: http", "name: https-web", 1) + pods
	httpRoute := obj(HTTPRoute, "r", "spec: {parentRefs: [{name: g}], hostnames: [a.test], rules: [{backendRefs: [{name: web, port: 80}]}]}") + webService + pods
	play(t, []scenario{
		{name: "Traefik's Ingress to an HTTPS port", manifests: traefik + httpsService, want: want("scheme=https")},
		{name: "IngressRoute to an HTTPS port", manifests: ingressRouteTo("r", "Host(`a.test`)", "") + httpsService, want: want("scheme=https")},
		{name: "nginx's Ingress to an HTTPS port", manifests: withSpec(ingress, "ingressClassName: nginx") + httpsService, want: want("!scheme=")},
		{name: "Traefik's annotation implies its class", manifests: annotated(ingress, "traefik.ingress.kubernetes.io/router.tls: 'true'") + httpsService, want: want("scheme=https")},
		{name: "no class and an HTTPS port", manifests: ingress + httpsService, want: want("warning …plain HTTP", "!scheme=")},
		{name: "Traefik's annotations of a Service", manifests: ingress + annotated(webService, "traefik.ingress.kubernetes.io/service.serversscheme: h2c, traefik.ingress.kubernetes.io/service.sticky.cookie.name: c") + pods,
			want: want("scheme=h2c", "loadbalancer.sticky.cookie.name=c")},
		{name: "a route does not inherit another's scheme", manifests: annotated(ingressTo("g", "b.test", "Prefix", "/"), "nginx.ingress.kubernetes.io/backend-protocol: GRPC") + ingress + webService + pods,
			want: want("scheme=h2c…scheme=http\"")},
		{name: "APISIX", manifests: annotated(ingress, "k8s.apisix.apache.org/allowlist-source-range: 10.0.0.0/8") + webService + pods, want: want("sourcerange=10.0.0.0/8")},
		{name: "no HTTP", manifests: annotated(ingress, "kubernetes.io/ingress.allow-http: 'false'") + webService + pods, want: want("tls=true")},
		{name: "plugin of an HTTPRoute", manifests: annotated(httpRoute, "konghq.com/plugins: key-auth"), want: want("unprotected …left out", "!traefik")},
		{name: "plugin of a Service", manifests: ingress + annotated(webService, "konghq.com/plugins: key-auth") + pods, want: want("unprotected …konghq.com/plugins", "!traefik")},
		{name: "internal listener", manifests: strings.Replace(httpRoute, "{name: g}", "{name: g, sectionName: internal}", 1), want: want("warning …any client that reaches it")},
	})
}

func TestLessCommonRouteSettings(t *testing.T) {
	backend := webService + web("", "")
	ingress := func(annotations, tls string) string {
		return strings.Replace(obj(Ingress, "i", "spec: {tls: ["+tls+"], rules: [{host: a.example.org, http: {paths: [{backend: {service: {name: web, port: {number: 80}}}}]}}]}"),
			"{name: i}", "{name: i, annotations: {"+annotations+"}}", 1) + backend
	}
	rule := func(fields string) string {
		return obj(HTTPRoute, "r", "spec: {rules: [{backendRefs: [{name: web, port: 80}], "+fields+"}]}") + backend
	}
	allowlist := obj(Middleware, "office", "spec: {ipAllowList: {sourceRange: [10.0.0.0/8, 192.0.2.1]}}")
	play(t, []scenario{
		{name: "TLS for all hosts", manifests: ingress("", "{}"), want: want("tls=true")},
		{name: "TLS for another host", manifests: ingress("", "{hosts: [b.example.org]}"), want: want("!tls=true")},
		{name: "forced redirect", manifests: ingress("nginx.ingress.kubernetes.io/force-ssl-redirect: 'true'", ""), want: want("tls=true")},
		{name: "harmless annotation of an HTTPRoute", manifests: strings.Replace(rule(""), "{name: r}", "{name: r, annotations: {example.org/owner: a}}", 1), want: want("rule=PathPrefix", "!sourcerange")},
		{name: "sticky cookie", manifests: ingress("nginx.ingress.kubernetes.io/affinity: cookie", ""), want: want("sticky.cookie=true")},
		{name: "other affinity", manifests: ingress("nginx.ingress.kubernetes.io/affinity: ip", ""), want: want("warning …affinity: has no effect", "!sticky")},
		{name: "Middleware of an Ingress", manifests: allowlist + ingress("traefik.ingress.kubernetes.io/router.middlewares: default-office@kubernetescrd", ""), want: want("ipallowlist.sourcerange=10.0.0.0/8,192.0.2.1")},
		{name: "Middleware of an HTTPRoute", manifests: allowlist + rule("filters: [{type: ExtensionRef, extensionRef: {kind: Middleware, name: office}}]"), want: want("ipallowlist.sourcerange=10.0.0.0/8")},
		{name: "plugin", manifests: obj(Middleware, "m", "spec: {plugin: {a: {}}}") + ingress("traefik.ingress.kubernetes.io/router.middlewares: m", ""), want: want("unprotected …is a plugin", "!traefik.http")},
		{name: "headers", manifests: rule("filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-A, value: a}], remove: [X-B]}}]"),
			want: want("customrequestheaders.X-A=a", `customrequestheaders.X-B="`)},
		{name: "whole path", manifests: rule("matches: [{path: {type: RegularExpression, value: '/a|/b'}}], filters: [{type: URLRewrite, urlRewrite: {path: {replaceFullPath: /c}}}]"),
			want: want("PathRegexp(`^(?:/a|/b)$`)", "replacepath.path=/c")},
		{name: "weights", manifests: obj(HTTPRoute, "r", "spec: {rules: [{backendRefs: [{name: old, port: 80}, {name: web, port: 80, weight: 9}]}]}") + backend,
			want: want("warning …backendRefs[0]: has no effect", `service { name = "web"`)},
		{name: "host network", manifests: strings.Replace(ingress("", ""), "spec: { containers", "spec: {hostNetwork: true, containers", 1), want: want("warning …only routes", `address = "${attr.unique.network.ip-address}"`)},
	})
}

func TestAnnotationsFollowTheirControllers(t *testing.T) {
	ingress := func(path string, annotations ...string) string {
		return annotated(ingressTo("i", "a.test", "ImplementationSpecific", path), strings.Join(annotations, ", ")) + webService + web("", "")
	}
	const rewrite, bodySize = nginxPrefix + "rewrite-target: ", nginxPrefix + "proxy-body-size: "
	play(t, []scenario{
		{name: "query in a rewrite", manifests: ingress("/u/(.*)", rewrite+"'/index.php?u=$1'"), cluster: upgraded, want: want(`query=u=$${1}"`, `replacement=/index.php"`)},
		{name: "a rewrite drops the query", manifests: ingress("/u", rewrite+"'/?'"), cluster: upgraded, want: want(`query=?"`)},
		{name: "query in a rewrite on 0.4.0", cluster: released, manifests: ingress("/u", rewrite+"'/?u'"), want: want("warning …rewrite-target: this needs a later version", "!query=")},
		{name: "a rewrite to a URL redirects", manifests: ingress("/u/(.*)", rewrite+"'https://$host/v/$1'"), cluster: upgraded,
			want: want(`replacepathregex.replacement=/v/$${1}"…redirectregex.replacement=https://$${2}$${4}"…statuscode=302`)},
		{name: "variable in a rewrite", manifests: ingress("/u", rewrite+"/$uri"), want: want("warning …the variable $uri")},
		{name: "body size", manifests: ingress("/", bodySize+"8M"), cluster: upgraded, want: want("maxrequestbodybytes=8388608", "streamrequest=true")},
		{name: "no body size", manifests: ingress("/", bodySize+"'0'"), want: want("!buffering")},
		{name: "invalid body size", manifests: ingress("/", bodySize+"8Mi"), cluster: upgraded, want: want("warning …proxy-body-size: has no effect", "!buffering")},
		{name: "body size on 0.4.0", cluster: released, manifests: ingress("/", bodySize+"8m"), want: want("warning …proxy-body-size: this needs a later version", "!buffering")},
		{name: "Traefik has no body size", manifests: withSpec(ingress("/", bodySize+"8m"), "ingressClassName: traefik"), cluster: upgraded, want: want("!buffering")},
		{name: "a body size is not a protection", manifests: ingress("/", bodySize+"8m", nginxPrefix+"server-alias: b.test"), cluster: upgraded, want: want("warning …server-alias")},
		{name: "AUTO_HTTP with TLS", manifests: withSpec(ingress("/", nginxPrefix+"backend-protocol: AUTO_HTTP"), "tls: [{}]"), want: want("scheme=https")},
		{name: "AUTO_HTTP without TLS", manifests: ingress("/", nginxPrefix+"backend-protocol: AUTO_HTTP"), want: want("!scheme=")},
		{name: "session cookie", manifests: ingress("/", nginxPrefix+"affinity: cookie", nginxPrefix+"session-cookie-name: route", nginxPrefix+"session-cookie-expires: '1'", nginxPrefix+"session-cookie-max-age: '2'"),
			want: want("cookie.httponly=true", "cookie.name=route", "cookie.maxage=2")},
		{name: "satisfy any", manifests: ingress("/", nginxPrefix+"satisfy: any", nginxPrefix+"allowlist-source-range: 10.0.0.0/8"), want: want("warning …must pass all", "sourcerange=10.0.0.0/8")},
		{name: "Traefik's router", manifests: ingress("/", traefikPrefix+"router.priority: '-1'", traefikPrefix+"router.tls.domains.0.main: a.test", traefikPrefix+"router.rulesyntax: v2"),
			want: want("priority=-1", "tls=true")},
		{name: "qualified name in an IngressRoute", manifests: strings.Replace(traefikRoute("compress: {}"), "[{name: m}]", "[{name: default-m@kubernetescrd}]", 1), want: want("compress=true")},
		{name: "an HTTPRoute rewrites the host", want: want("customrequestheaders.Host=b.test"), manifests: webService + web("", "") +
			obj(HTTPRoute, "r", "spec: {rules: [{backendRefs: [{name: web, port: 80}], filters: [{type: URLRewrite, urlRewrite: {hostname: b.test}}]}]}")},
	})
}
