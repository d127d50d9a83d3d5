package acl

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func mustParse(t *testing.T, rules string) *Policy {
	t.Helper()
	p, err := Parse(rules)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPolicyEvaluation(t *testing.T) {
	node := cluster.ID{7}
	for _, test := range []struct {
		name     string
		policies []string
		may      string // CAPABILITY NAMESPACE JOB, one per line
		mayNot   string
	}{
		{"nothing", nil, "", "list-jobs default web\nnode:read - -\ntrust - -\naccess - -"},
		{"read", []string{`namespace "shop" { policy = "read" }`},
			"list-jobs shop -\nread-job shop web\nnamespace:read shop -",
			"submit-job shop web\nread-logs shop web\nlist-jobs default -\nnamespace:read default -\nnamespace:write shop -\nnode:read - -"},
		{"JSON", []string{`{"namespace": {"shop": {"policy": "read", "capabilities": ["read-logs"]}}, "node": {"policy": "write"}}`},
			"read-job shop web\nread-logs shop web\nnode:read - -\nnode:write - -", "submit-job shop web\nagent:read - -"},
		{"the closest pattern", []string{`namespace "*" { policy = "write" }
			namespace "shop-*" { policy = "read" }
			namespace "shop-eu" { capabilities = ["list-jobs"] }`},
			"submit-job other web\nread-job shop-us web\nlist-jobs shop-eu -", "submit-job shop-us web\nread-job shop-eu web"},
		{"deny takes precedence", []string{`namespace "shop" { policy = "write" }`, `namespace "shop" { policy = "deny" }`, `node { policy = "write" }`, `node { policy = "deny" }`},
			"", "list-jobs shop -\nnode:read - -\nnamespace:read shop -"},
		{"one job and its launches", []string{`{"namespace": {"shop": {"job": {"web*": {"policy": "write"}}}}}`},
			"submit-job shop web\nsubmit-job shop web-2\nread-logs shop web/dispatch-1766-aa\nread-job shop web/periodic-1766", "submit-job shop db\nread-job shop -\nsubmit-job default web"},
		{"a denied job's copy in a test restore", []string{`{"namespace": {"shop": {"policy": "write", "job": {"vault": {"policy": "deny"}}}}}`},
			"alloc-exec shop web/backup-test-8d3c1f7a", "alloc-exec shop vault/backup-test-8d3c1f7a"},
		{"all jobs but one", []string{`namespace "shop" {
				policy = "write"
				job "vault" { policy = "deny" }
			}`}, "submit-job shop web\nlist-jobs shop -", "read-job shop vault\nlist-jobs shop vault"},
	} {
		var policies []*Policy
		for _, text := range test.policies {
			policies = append(policies, mustParse(t, text))
		}
		r, err := Of(policies...)
		if err != nil {
			t.Fatal(err)
		}
		ask := func(lines string, want bool) {
			for line := range strings.SplitSeq(lines, "\n") {
				if line == "" {
					continue
				}
				words := strings.Fields(strings.ReplaceAll(line, " -", " "))
				words = append(words, "", "")
				if got := r.May(api.Capability(words[0]), Resource{Namespace: words[1], Job: words[2]}); got != want {
					t.Errorf("%s: %q is %v, want %v", test.name, line, got, want)
				}
			}
		}
		ask(test.may, true)
		ask(test.mayNot, false)
	}
	keeper := NodeOperator(node)
	for to, want := range map[Resource]bool{{Node: node, Namespace: "shop", Job: "web"}: true, {Node: cluster.ID{8}, Namespace: "shop", Job: "web"}: false, {Namespace: "shop", Job: "web"}: false} {
		if keeper.May(api.AllocLifecycle, to) != want || keeper.May(api.WriteNode, to) != want || keeper.May(api.SubmitJob, to) || keeper.May(api.Trust, to) || keeper.May(api.ManageAccess, to) {
			t.Errorf("wrong permissions of a node operator for %+v: want node and allocation rights = %v, and no others", to, want)
		}
	}
}

// TestNodePoolRules also checks that reading nodes implies reading their pools.
func TestNodePoolRules(t *testing.T) {
	for _, c := range []struct {
		rules string
		pool  string
		can   api.Capability
		want  bool
	}{
		{`node_pool "gpu*" { policy = "read" }`, "gpu-1", api.ReadNodePool, true},
		{`node_pool "gpu*" { policy = "read" }`, "gpu-1", api.WriteNodePool, false},
		{`node_pool "gpu*" { policy = "read" }`, "web", api.ReadNodePool, false},
		{`node_pool "gpu*" { policy = "write" }`, "gpu", api.DeleteNodePool, true},
		{`node { policy = "read" }`, "web", api.ReadNodePool, true},
		{`node { policy = "write" }`, "web", api.WriteNodePool, false},
		{"node { policy = \"read\" }\nnode_pool \"secret\" { policy = \"deny\" }", "secret", api.ReadNodePool, false},
	} {
		rights, err := Of(mustParse(t, c.rules))
		if err != nil {
			t.Fatal(err)
		}
		if got := rights.May(c.can, Resource{Pool: c.pool}); got != c.want || got && !rights.Some(c.can, "default") {
			t.Errorf("%s: %s of %s is %v, want %v", c.rules, c.can, c.pool, got, c.want)
		}
	}
}

func TestInvalidRulesAreRejected(t *testing.T) {
	for rules, want := range map[string]string{
		`namespace "shop" { policy = "admin" }`:                                           `unknown policy "admin": expected one of deny, read, scale, write`,
		`namespace "shop" { capabilities = ["read-jobs"] }`:                               `unknown capability "read-jobs"`,
		`namespace "" { policy = "read" }`:                                                `the name is empty`,
		`namespaces "shop" { policy = "read" }`:                                           `line 1: Blocks of type "namespaces" are not expected here`,
		"node {\n  policy = \"read\"\n":                                                   `line `,
		`node { policy = "all" }`:                                                         `node: unknown policy "all": expected read, write or deny`,
		`{"namespace": {"a": {"variables": {"path": {"x": {"capabilities": ["own"]}}}}}}`: `unknown capability "own"`,
		strings.Repeat("#", MaxRules+1):                                                   `exceed the limit of 65536`,
	} {
		if _, err := Parse(rules); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60q: %v, want %q", rules, err, want)
		}
	}
}

func TestPermissionAliases(t *testing.T) {
	for words, want := range map[string]string{
		"read logs, restart web": `namespace "shop" {
  capabilities = ["list-jobs", "read-job", "read-job-scaling", "read-logs"]
  job "web" {
    capabilities = ["alloc-lifecycle", "list-jobs", "read-job", "read-job-scaling"]
  }
}
`,
		"Read Metrics,read nodes": "node {\n  policy = \"read\"\n}\nagent {\n  policy = \"read\"\n}\n",
		"everything":              "",
	} {
		rules, all, err := Rules(words, "shop")
		if err != nil || rules != want || all != (want == "") {
			t.Errorf("%q: %q, %v, %v; want %q", words, rules, all, err, want)
		}
		mustParse(t, rules)
	}
	if rules, _, err := Rules("exec web", "shop"); err != nil || !strings.Contains(rules, "alloc-exec") || !strings.Contains(fmt.Sprint(Phrases()), "exec") {
		t.Errorf("exec: rules %s, %v, phrases %v; want alloc-exec and exec among the phrases", rules, err, Phrases())
	}
	for words, want := range map[string]string{
		"":                  "it grants no permissions",
		"watch":             `expected one of read logs, `,
		"logs":              `did you mean "read logs"?`,
		"deploy all":        `use "deploy" for all jobs in the namespace`,
		"deploy everything": `use "deploy" for all jobs`,
		"restart all jobs":  `use "restart" for all`,
		"read logs web db":  `separate permissions with commas`,
		"read log":          `did you mean "read logs"?`,
		"drain nodes x":     `unexpected text after "drain nodes"`,
		`deploy "${x}"`:     `is not a job name`,
	} {
		if _, _, err := Rules(words, "shop"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", words, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(`namespace "shop" { policy = "read" }`)
	f.Add(`{"namespace": {"shop": {"policy": "read"}}}`)
	f.Fuzz(func(t *testing.T, rules string) {
		p, err := Parse(rules)
		if err != nil {
			return
		}
		if r, err := Of(p, p); err != nil || r.All() {
			t.Errorf("got %v, %v; want limited rights and no error", r, err)
		}
	})
}

func TestManageProjectsStaysInItsNamespace(t *testing.T) {
	authorizer := func(words string) *Authorizer {
		rules, _, err := Rules(words, "shop")
		if err != nil {
			t.Fatal(err)
		}
		a, err := Of(mustParse(t, rules))
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	manage, deploy := authorizer("manage projects"), authorizer("deploy")
	added := []api.Capability{api.ReadVolume, api.CreateVolume, api.WriteVolume, api.DeleteVolume, api.ListVariables, api.ReadVariable, api.WriteVariable, api.DestroyVariable}
	own, other := Resource{Namespace: "shop", Variable: "projects/a"}, Resource{Namespace: "blog", Variable: "projects/a"}
	for _, route := range api.Routes() {
		c := route.Needs
		if isAdded := slices.Contains(added, c); manage.May(c, own) != (isAdded || deploy.May(c, own)) || isAdded && deploy.May(c, own) {
			t.Errorf("%s in the namespace: manage projects %t, deploy %t", c, manage.May(c, own), deploy.May(c, own))
		}
		if manage.May(c, other) != deploy.May(c, other) {
			t.Errorf("%s is allowed in another namespace", c)
		}
	}
	if manage.Volume("certs", false) {
		t.Error("it may mount a host volume of a node's configuration")
	}
	if _, _, err := Rules("manage projects web", "shop"); err == nil {
		t.Error("a job name was accepted, although the permission covers the namespace")
	}
}

func TestPhraseForIsTheNarrowest(t *testing.T) {
	for c, want := range map[api.Capability]string{api.ReadJob: "read", api.ReadLogs: "read logs", api.ScaleJob: "scale", api.SubmitJob: "deploy",
		api.ReadVariable: "manage projects", api.ReadVolume: "manage projects", api.ReadNode: "read nodes", api.WriteNode: "drain nodes",
		api.ReadAgent: "read metrics", api.RegisterVolume: "everything", api.WriteOperator: "everything"} {
		if got := PhraseFor(c); got != want {
			t.Errorf("%s: %q, want %q", c, got, want)
		}
	}
}
