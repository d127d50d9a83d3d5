package cluster_test

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// scopeOf returns the scope of one stopped job for each NAMESPACE/SERVICE.
func scopeOf(services ...string) *cluster.ServiceScope {
	scope := new(cluster.ServiceScope)
	for _, service := range services {
		namespace, name, _ := strings.Cut(service, "/")
		scope.Declare(&cluster.Job{ID: "shop", Name: "shop", Namespace: namespace, Stop: true, TaskGroups: []cluster.TaskGroup{{Name: "g", Services: []cluster.Service{{Name: name}}}}})
	}
	return scope
}

func TestNamespaceForDNSClient(t *testing.T) {
	host := func(namespaces ...string) (c cluster.DNSClient) {
		for _, namespace := range namespaces {
			c.Callers = append(c.Callers, cluster.ServiceCaller{Namespace: namespace, Job: "web", Group: "g"})
		}
		return c
	}
	task := func(namespace string) cluster.DNSClient {
		return cluster.DNSClient{Callers: host(namespace).Callers, Identified: true}
	}
	restricted := func(scope *cluster.ServiceScope, job string, readable ...string) *cluster.ServiceScope {
		scope.Restricted = true
		scope.Readers = []cluster.ServiceReader{{ServiceCaller: cluster.ServiceCaller{Namespace: "apps", Job: job, Group: "g"}, Namespaces: readable}}
		return scope
	}
	for _, c := range []struct {
		name    string
		scope   *cluster.ServiceScope
		client  cluster.DNSClient
		running string
		want    string
	}{
		{"own namespace first", scopeOf("apps/db-1", "infra/db-1"), task("apps"), "apps infra", "apps"},
		{"own service is down", scopeOf("apps/DB-1", "infra/db-1"), task("apps"), "infra", "apps"},
		{"own service of an older job version", scopeOf("infra/db-1"), task("apps"), "apps infra", "apps"},
		{"own name depends on the allocation", scopeOf("apps/db-${NOMAD_ALLOC_INDEX}", "infra/db-1"), task("apps"), "infra", ""},
		{"own name depends on the node", scopeOf("apps/${meta.role}", "infra/db-1"), task("apps"), "infra", ""},
		{"own names cannot match", scopeOf("apps/${NOMAD_JOB_NAME}", "apps/web-${node.unique.name}", "infra/db-1"), task("apps"), "infra", "infra"},
		{"one other namespace", scopeOf("Infra/db-1"), task("apps"), "infra", "infra"},
		{"the other's service is down", scopeOf("infra/db-1"), task("apps"), "", "infra"},
		{"two other namespaces, one down", scopeOf("default/db-1", "infra/db-1"), task("apps"), "infra", ""},
		{"another's pattern is not a declaration", scopeOf("infra/${meta.role}"), task("apps"), "", ""},
		{"unknown", scopeOf("infra/web"), task("apps"), "", ""},

		{"no policy", restricted(scopeOf("default/db-1"), "web"), task("apps"), "default", ""},
		{"a policy", restricted(scopeOf("infra/db-1"), "web", "infra"), task("apps"), "infra", "infra"},
		{"another job's policy", restricted(scopeOf("infra/db-1"), "api", "infra"), task("apps"), "infra", ""},
		{"a policy for one of two", restricted(scopeOf("infra/db-1", "ops/db-1"), "web", "infra"), task("apps"), "infra", ""},

		{"no scope, own service", nil, task("apps"), "apps infra", "apps"},
		{"no scope, no fallback", nil, task("apps"), "default", ""},
		{"no scope, mixed host", nil, host("apps", "default"), "default", ""},
		{"no scope, no tasks", nil, host(), "default", "default"},

		{"host with one declaring namespace", scopeOf("apps/db-1", "default/db-1"), host("ops", "apps", "apps"), "default", "apps"},
		{"host with two", scopeOf("apps/db-1", "default/db-1"), host("apps", "default"), "default", ""},
		{"host without a policy", restricted(scopeOf("infra/db-1"), "api"), host("apps"), "infra", ""},
		{"host with a policy", restricted(scopeOf("infra/db-1"), "web", "infra"), host("ops", "apps"), "infra", "infra"},
		{"host program", restricted(scopeOf("default/db-1"), "api"), host("apps"), "default", "default"},
		{"other host, unique name", restricted(scopeOf("infra/db-1"), "api"), host(), "infra", "infra"},
		{"other host, shared name", scopeOf("apps/db-1", "default/db-1"), host(), "default", ""},
	} {
		if got := c.scope.NamespaceFor(c.client, "db-1", strings.Fields(c.running)); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestForeignServicesAreFoundInTaskSettings(t *testing.T) {
	scope := scopeOf("infra/db", "infra/cache", "infra/queue", "infra/unused", "apps/own", "infra/own", "infra/both", "ops/both")
	job := &cluster.Job{Namespace: "apps", TaskGroups: []cluster.TaskGroup{{Tasks: []cluster.Task{{
		Env:       map[string]string{"DB": "db.service.consul", "OWN": "own.service.consul", "MODE": "unused", "Q": "myqueue.virtual.consul"},
		Templates: []cluster.Template{{EmbeddedTmpl: `{{ service "v1.cache" }}{{ service "both?ns=ops" }}`}},
	}}}}}
	if got, want := strings.Join(scope.ForeignServices(job), " "), "infra/cache infra/db ops/both"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
