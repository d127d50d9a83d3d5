package web

import (
	"context"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// taggedJob returns a job with a service that has the tags.
func taggedJob(id, namespace string, tags ...string) string {
	return `{"ID": "` + id + `", "Namespace": "` + namespace + `", "TaskGroups": [{"Name": "web", "Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/true"}}],
		"Services": [{"Name": "` + id + `", "Provider": "nomad", "Tags": ["` + strings.Join(tags, `", "`) + `"]}]}]}`
}

func TestInvalidIngressTagsWarn(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	wrong := taggedJob("shop", "default", "public", "traefik.http.routers.shop.rule=Hots(`shop.example.org`)", "traefik.http.routers.shop.entrypoints=anywhere")
	if got := w.plan(wrong).Warnings; strings.Contains(got, "tags") {
		t.Errorf("without an ingress: %s, want no tag warning", got)
	}
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributeIngress] = "1"
	if err := w.Register(context.Background(), node); err != nil {
		t.Fatal(err)
	}
	const reported = "group \"web\" > service[0] > tags[1]: traefik.http.routers.shop.rule: the route is not served: at character 1: unknown matcher Hots: did you mean Host(`shop.example.org`)?"
	if got := w.plan(wrong).Warnings; !strings.Contains(got, reported) || strings.Contains(got, "anywhere") {
		t.Errorf("warnings are %s, want %q without \"anywhere\"", got, reported)
	}
	if got := w.do("PUT", "/v1/jobs", `{"Job": `+wrong+`}`); got.status != 200 || !strings.Contains(string(got.body), "unknown matcher Hots") {
		t.Errorf("invalid rule: %d %s, want 200 with a warning", got.status, got.body)
	}
	for _, test := range []struct{ why, tag, reported string }{
		{"a node variable", "traefik.http.routers.a.rule=Host(`${attr.unique.hostname}`)", ""},
		{"a variable that is known", "traefik.http.routers.a.rule=Host(`${NOMAD_JOB_NAME}.example.org`)", ""},
		{"a service without ingress enabled", "v2", ""},
		{"an undefined middleware", "traefik.http.routers.a.rule=Host(`a.example.org`)\", \"traefik.http.routers.a.middlewares=vpn@file", `middleware "vpn" is not defined`},
	} {
		got := w.plan(taggedJob("a", "default", test.tag)).Warnings
		if test.reported == "" && strings.Contains(got, "tags") || !strings.Contains(got, test.reported) {
			t.Errorf("%s: %s, want %q", test.why, got, test.reported)
		}
	}
}

// TestIngressTagsAreCheckedAgainstCluster covers warnings that depend on entry points and
// allocation ports.
func TestIngressTagsAreCheckedAgainstCluster(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	job := func(port, tags string) string {
		return `{"ID": "shop", "TaskGroups": [{"Name": "web", "Networks": [{"Mode": "` + port + `", "DynamicPorts": [{"Label": "http", "To": 8000}, {"Label": "admin", "To": 9000}]}],
			"Tasks": [{"Name": "t", "Driver": "docker", "Config": {"image": "shop:1"}}],
			"Services": [{"Name": "admin", "Provider": "nomad", "PortLabel": "admin"}, {"Name": "shop", "Provider": "nomad", "PortLabel": "http", "Tags": ["` + tags + `"]}]}]}`
	}
	const nobody = "tags[0]: ingress.host: external clients cannot reach the service, because ingress is not enabled on any node: run `cluster ingress enable`"
	if got := w.plan(job("bridge", `ingress.host=a.example.org", "ingress.strip=true`)).Warnings; strings.Count(got, "ingress is not enabled on any node") != 1 || !strings.Contains(got, nobody) {
		t.Errorf("without an ingress: %s, want one \"not enabled\" warning with %q", got, nobody)
	}
	node := newNode(nodeID, "one")
	for _, test := range []struct{ entries, tags, reported string }{
		{"http,https,pg:5432", "traefik.tcp.routers.a.rule=HostSNI(`*`)\", \"traefik.tcp.routers.a.entrypoints=pg", ""},
		{"http,https,pg:5432", "ingress.port=5432", ""},
		{"http,https", "traefik.tcp.routers.a.rule=HostSNI(`*`)\", \"traefik.tcp.routers.a.entrypoints=pg", `no entry point "pg"`},
		{"none", "ingress.host=a.example.org\", \"ingress.port=9999", "tags[1]: ingress.port: the route is not served: the ingress has no entry point \"9999\"; run `cluster ingress enable -tcp shop=9999`, or add `entry \"shop\" { port = 9999 }`"},
		{"true", "ingress.port=9999", ""}, // an older node does not report its entry points
		{"http", "traefik.enable=true\", \"traefik.http.services.shop.loadbalancer.server.port=8000", ""},
		{"http", "traefik.enable=true\", \"traefik.http.services.shop.loadbalancer.server.port=9000", ""},
		{"http", "traefik.enable=true\", \"traefik.http.services.shop.loadbalancer.server.port=8080", "registers port 8080"},
		{"http", "traefik.enable=true\", \"traefik.port=80", "traefik.port: no service in the group registers port 80:"},
	} {
		node.Attributes[cluster.AttributeIngress] = test.entries
		if err := w.Register(context.Background(), node); err != nil {
			t.Fatal(err)
		}
		for _, mode := range []string{"bridge", "host"} {
			if mode == "host" && strings.HasSuffix(test.tags, "port=9000") {
				continue // without a tag, the ingress does not know the service's inner port
			}
			got := w.plan(job(mode, test.tags)).Warnings
			if test.reported == "" && (strings.Contains(got, "entry point") || strings.Contains(got, "registers port")) || !strings.Contains(got, test.reported) {
				t.Errorf("%s, network mode %s, entry points %s: %s; want %q", test.tags, mode, test.entries, got, test.reported)
			}
		}
	}
}

func TestConflictingIngressHostsWarn(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributeIngress] = "1"
	if err := w.Register(context.Background(), node); err != nil {
		t.Fatal(err)
	}
	const rule = "traefik.http.routers.r.rule=Host(`shop.example.org`)"
	run := func(id string) string {
		t.Helper()
		got := w.do("PUT", "/v1/jobs", `{"Job": `+taggedJob(id, "default", rule)+`}`)
		if got.status != 200 {
			t.Fatalf("register %s: %s", id, got.body)
		}
		return string(got.body)
	}
	if got := run("shop"); strings.Contains(got, "served") {
		t.Errorf("single job: %s, want no conflict warning", got)
	}
	if got := run("copy"); !strings.Contains(got, `is already served by service \"shop\" of job \"shop\", which takes precedence`) {
		t.Errorf("newer job: %s, want a warning that shop takes precedence", got)
	}
	if got := run("shop"); !strings.Contains(got, `service \"copy\" of job \"copy\" also claims Host(`+"`shop.example.org`"+`): this route takes precedence`) {
		t.Errorf("older job: %s, want a warning that copy also claims the host", got)
	}
	if got := w.do("PUT", "/v1/namespace/other", `{"Name": "other"}`); got.status != 200 {
		t.Fatalf("create namespace: %s", got.body)
	}
	got := w.plan(taggedJob("theirs", "other", rule)).Warnings
	if !strings.Contains(got, "is already served by a service in another namespace") || strings.Contains(got, `"shop"`) {
		t.Errorf("other namespace: %s, want a warning that does not name shop", got)
	}
}
