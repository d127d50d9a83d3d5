package cluster

import (
	"slices"
	"strings"
	"testing"
)

// Each case checks a job with a node pool, a driver and a network mode.
func TestNamespaceAllows(t *testing.T) {
	drivers := &NamespaceCapabilities{EnabledTaskDrivers: []string{"docker", "exec*"}, DisabledTaskDrivers: []string{"exec2"}}
	modes := &NamespaceCapabilities{DisabledNetworkModes: []string{"host", "cni/*"}}
	for _, c := range []struct {
		ns                 Namespace
		pool, driver, mode string
		want               string
	}{
		{Namespace{}, "any", "raw_exec", "host", ""},
		{Namespace{Capabilities: drivers}, "default", "docker", "", ""},
		{Namespace{Capabilities: drivers}, "default", "exec", "", ""},
		{Namespace{Capabilities: drivers}, "default", "exec2", "", `job "web", group "g", task "t": namespace "shop" does not allow driver "exec2": use another`},
		{Namespace{Capabilities: drivers}, "default", "raw_exec", "", `does not allow driver "raw_exec": use one of docker, exec*`},
		{Namespace{Capabilities: modes}, "default", "docker", "", `job "web", group "g": namespace "shop" does not allow network mode "host": use another`},
		{Namespace{Capabilities: modes}, "default", "docker", "cni/mine", `network mode "cni/mine"`},
		{Namespace{Capabilities: modes}, "default", "docker", "bridge", ""},
		{Namespace{NodePoolConfiguration: &NamespaceNodePools{}}, "gpu", "docker", "", ""},
		{Namespace{NodePoolConfiguration: &NamespaceNodePools{Allowed: []string{}}}, "gpu", "docker", "", `job "web": namespace "shop" does not allow node pool "gpu": use one of default`},
		{Namespace{NodePoolConfiguration: &NamespaceNodePools{Allowed: []string{}}}, "default", "docker", "", ""},
		{Namespace{NodePoolConfiguration: &NamespaceNodePools{Default: "eu", Allowed: []string{"gpu*"}}}, "default", "docker", "", `use one of eu, gpu*`},
		{Namespace{NodePoolConfiguration: &NamespaceNodePools{Default: "eu", Allowed: []string{"gpu*"}}}, "gpu-2", "docker", "", ""},
		{Namespace{NodePoolConfiguration: &NamespaceNodePools{Allowed: []string{"gpu"}}}, "all", "docker", "", `does not allow node pool "all"`},
		{Namespace{NodePoolConfiguration: &NamespaceNodePools{Denied: []string{"gpu"}}}, "all", "docker", "", `does not allow node pool "all": use another, such as "default"`},
		{Namespace{NodePoolConfiguration: &NamespaceNodePools{Denied: []string{"gpu"}}}, "eu", "docker", "", ""},
	} {
		c.ns.Name = "shop"
		job := &Job{ID: "web", NodePool: c.pool, TaskGroups: []TaskGroup{{Name: "g", Tasks: []Task{{Name: "t", Driver: c.driver}}}}}
		if c.mode != "" {
			job.TaskGroups[0].Networks = []Network{{Mode: c.mode}}
		}
		got := ""
		if err := c.ns.Allows(job); err != nil {
			got = err.Error()
		}
		if got != c.want && (c.want == "" || !strings.Contains(got, c.want)) {
			t.Errorf("%+v, pool %s, driver %s, mode %q: %q, want %q", c.ns, c.pool, c.driver, c.mode, got, c.want)
		}
	}
}

// Near-misses of known names get a warning. Other unknown names can be valid later.
func TestNamespaceWarnsOfMisspellings(t *testing.T) {
	n := Namespace{Name: "shop", Capabilities: &NamespaceCapabilities{EnabledTaskDrivers: []string{"raw_exe", "docker", "exec*", "firecracker"}, EnabledNetworkModes: []string{"brige", "cni/mine"}},
		NodePoolConfiguration: &NamespaceNodePools{Default: "defualt", Allowed: []string{"defualt", "gpu"}}}
	want := []string{`namespace "shop": unknown driver "raw_exe": did you mean "raw_exec"?`, `namespace "shop": unknown network mode "brige": did you mean "bridge"?`,
		`namespace "shop": unknown node pool "defualt": did you mean "default"?`}
	if got := n.Warnings([]string{"all", "default"}); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestNamespaceRejectsContradictoryRules(t *testing.T) {
	for want, ns := range map[string]Namespace{
		"":                   {NodePoolConfiguration: &NamespaceNodePools{Denied: []string{"gpu"}}},
		"mutually exclusive": {NodePoolConfiguration: &NamespaceNodePools{Allowed: []string{"a"}, Denied: []string{"gpu"}}},
		`node pool "default" is denied but is the default`: {NodePoolConfiguration: &NamespaceNodePools{Denied: []string{"def*"}}},
		`invalid pattern "["`:                              {Capabilities: &NamespaceCapabilities{EnabledTaskDrivers: []string{"["}}},
		`invalid pattern ""`:                               {Capabilities: &NamespaceCapabilities{EnabledTaskDrivers: []string{""}}},
	} {
		if err := ns.Validate(); err != nil != (want != "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestQuotaAllows(t *testing.T) {
	quota := &QuotaSpec{Name: "q", Limits: []QuotaLimit{{RegionLimit: &QuotaResources{CPU: new(1000), MemoryMB: new(0), Instances: new(-1)}}}}
	claim := func(cpu, memory, instances int) QuotaUsage {
		return QuotaUsage{Capacity: Capacity{CPU: cpu, MemoryMB: memory}, Instances: instances}
	}
	for _, c := range []struct {
		used, has, wants QuotaUsage
		want             string
	}{
		{claim(0, 0, 0), claim(0, 0, 0), claim(1000, 1e6, 0), ""},
		{claim(600, 0, 0), claim(0, 0, 0), claim(500, 0, 0), "it requests 500 MHz more cpu (limit 1000, 600 used, 400 left): "},
		{claim(600, 0, 0), claim(200, 0, 0), claim(600, 0, 0), ""},
		{claim(600, 0, 0), claim(200, 0, 0), claim(601, 0, 0), "it requests 401 MHz more cpu"},
		{claim(2000, 0, 3), claim(500, 0, 3), claim(500, 0, 2), ""},
		{claim(2000, 0, 3), claim(500, 0, 3), claim(501, 0, 4), "it requests 1 MHz more cpu (limit 1000, 2000 used, 0 left); 1 more allocation (limit 0, 3 used, 0 left): "},
	} {
		got := ""
		if err := quota.Allows("web", c.used, c.has, c.wants); err != nil {
			got = err.Error()
		}
		if got != c.want && (c.want == "" || !strings.Contains(got, c.want)) {
			t.Errorf("%+v: %q, want %q", c, got, c.want)
		}
	}
	if over := quota.Exceeded(claim(1001, 5, 1)); len(over) != 2 || over[0].String() != "1001 MHz of cpu" || over[1].Limit != 0 {
		t.Errorf("exceeded: %+v, want 1001 MHz of cpu and a limit of 0", over)
	}
}
