package nomadapi

import (
	"encoding/base64"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
)

// unique returns a name that no other run uses.
func unique(name string) string { return fmt.Sprintf("%s-%d", name, os.Getpid()) }

func TestNamespaces(t *testing.T) {
	client := connect(t)
	namespaces, name, quota := client.Namespaces(), unique("space"), unique("quota")
	if _, err := client.Quotas().Register(&api.QuotaSpec{Name: quota, Description: "small",
		Limits: []*api.QuotaLimit{{Region: "global", RegionLimit: &api.QuotaResources{CPU: new(250)}}}}, nil); err != nil {
		t.Fatal(err)
	}
	want := &api.Namespace{Name: name, Description: "of a test", Quota: quota, Meta: map[string]string{"a": "b"},
		Capabilities:          &api.NamespaceCapabilities{DisabledTaskDrivers: []string{"exec"}, EnabledNetworkModes: []string{"host"}},
		NodePoolConfiguration: &api.NamespaceNodePoolConfiguration{Default: "default", Allowed: []string{}}}
	if _, err := namespaces.Register(want, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _, err := namespaces.Delete(name, nil); err != nil {
			t.Error(err)
		}
		if _, err := client.Quotas().Delete(quota, nil); err != nil {
			t.Error(err)
		}
	})
	got, _, err := namespaces.Info(name, nil)
	if err != nil || got.Quota != quota || got.Meta["a"] != "b" || !slices.Equal(got.Capabilities.DisabledTaskDrivers, []string{"exec"}) || got.NodePoolConfiguration.Allowed == nil {
		t.Errorf("read it back: %+v, %v; want the registered namespace", got, err)
	}
	if list, _, err := namespaces.PrefixList(name, nil); err != nil || len(list) != 1 {
		t.Errorf("list by prefix: %+v, %v; want 1", list, err)
	}

	job := counterJob(unique("held"))
	job.Namespace = &name
	job.TaskGroups[0].Tasks[0].Resources = &api.Resources{CPU: new(100)}
	write := &api.WriteOptions{Namespace: name}
	if _, _, err := client.Jobs().Register(job, write); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Jobs().Deregister(*job.ID, true, write) })
	if _, _, err := client.Jobs().Scale(*job.ID, "app", new(3), "", false, nil, write); err == nil || !strings.Contains(err.Error(), "exceeds quota") && !strings.Contains(err.Error(), "active deployment") {
		t.Errorf("scale beyond the quota: %v, want a refusal", err)
	}
	for want, change := range map[string]func(*api.Job){
		`does not allow node pool "all"`: func(j *api.Job) { j.NodePool = new("all") },
		`does not allow driver "exec"`:   func(j *api.Job) { j.TaskGroups[0].Tasks[0].Driver = "exec" },
		`limit 250, 100 used, 150 left`: func(j *api.Job) {
			j.TaskGroups[0].Tasks[0].Resources = &api.Resources{CPU: new(400)}
		},
	} {
		other := counterJob(*job.ID)
		other.Namespace = &name
		change(other)
		if _, _, err := client.Jobs().Register(other, write); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("register: %v, want %s", err, want)
		}
	}

	spec, _, err := client.Quotas().Info(quota, nil)
	if err != nil || spec.Description != "small" || *spec.Limits[0].RegionLimit.CPU != 250 {
		t.Fatalf("quota: %+v, %v; want a limit of 250 MHz", spec, err)
	}
	usage, _, err := client.Quotas().Usage(quota, nil)
	if err != nil {
		t.Fatal(err)
	}
	if used := usage.Used[base64.StdEncoding.EncodeToString(spec.Limits[0].Hash)]; used == nil || *used.RegionLimit.CPU != 100 {
		t.Errorf("quota usage = %+v, want 100 MHz", usage)
	}
	if _, err := client.Quotas().Delete(quota, nil); err == nil {
		t.Error("a quota that a namespace uses was deleted")
	}
}

func TestNodePools(t *testing.T) {
	client := connect(t)
	pools, name := client.NodePools(), unique("pool")
	for _, builtIn := range []string{api.NodePoolAll, api.NodePoolDefault} {
		if pool, _, err := pools.Info(builtIn, nil); err != nil || pool.Description == "" {
			t.Errorf("%s: %+v, %v; want a description", builtIn, pool, err)
		}
		if _, err := pools.Delete(builtIn, nil); err == nil {
			t.Errorf("built-in pool %s was deleted", builtIn)
		}
		if _, err := pools.Register(&api.NodePool{Name: builtIn, Description: "other"}, nil); err == nil {
			t.Errorf("built-in pool %s was changed", builtIn)
		}
		if nodes, _, err := pools.ListNodes(builtIn, nil); err != nil || len(nodes) == 0 {
			t.Errorf("nodes of %s: %v, %v; want at least 1", builtIn, nodes, err)
		}
	}
	spread := &api.NodePool{Name: name, SchedulerConfiguration: &api.NodePoolSchedulerConfiguration{SchedulerAlgorithm: api.SchedulerAlgorithmSpread}}
	if _, err := pools.Register(spread, nil); err != nil {
		t.Errorf("a pool with an algorithm of its own: %v", err)
	}
	if pool, _, err := pools.Info(name, nil); err != nil || pool.SchedulerConfiguration == nil || pool.SchedulerConfiguration.SchedulerAlgorithm != api.SchedulerAlgorithmSpread {
		t.Errorf("pool = %+v, %v; want the spread algorithm", pool, err)
	}
	if _, err := pools.Register(&api.NodePool{Name: name, Description: "of a test", Meta: map[string]string{"a": "b"}}, nil); err != nil {
		t.Fatal(err)
	}
	if list, _, err := pools.PrefixList(name, nil); err != nil || len(list) != 1 || list[0].Meta["a"] != "b" || list[0].CreateIndex == 0 {
		t.Errorf("list by prefix: %+v, %v; want the pool with its metadata", list, err)
	}
	if nodes, _, err := pools.ListNodes(name, nil); err != nil || len(nodes) != 0 {
		t.Errorf("nodes of an empty pool: %v, %v; want none", nodes, err)
	}

	job := counterJob(unique("pooled"))
	job.NodePool = &name
	answer, _, err := client.Jobs().Register(job, nil)
	if err != nil || !strings.Contains(answer.Warnings, "has no nodes") {
		t.Fatalf("register a job in an empty pool: %+v, %v; want a warning", answer, err)
	}
	if jobs, _, err := pools.ListJobs(name, nil); err != nil || len(jobs) != 1 || jobs[0].ID != *job.ID {
		t.Errorf("jobs of the pool: %+v, %v; want the job", jobs, err)
	}
	if _, err := pools.Delete(name, nil); err == nil {
		t.Error("a pool with a pending job was deleted")
	}
	if _, _, err := client.Jobs().Deregister(*job.ID, true, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := pools.Delete(name, nil); err != nil {
		t.Error(err)
	}
	if _, _, err := pools.Info(name, nil); err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("read a deleted pool: %v, want status 404", err)
	}
}
