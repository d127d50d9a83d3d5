package kube

import (
	"strings"
	"testing"
)

func TestLimitRange(t *testing.T) {
	limits := func(item string) string {
		return obj(LimitRange, "limits", "spec: {limits: [{type: Container, "+item+"}]}")
	}
	defaults := limits("default: {cpu: 500m, memory: 500Mi}, defaultRequest: {cpu: 100m, memory: 200Mi}")
	bounds := limits("min: {memory: 100Mi}, max: {memory: 1Gi}, maxLimitRequestRatio: {memory: 4}")
	with := func(resources string) string { return web("", "resources: {"+resources+"}") }
	play(t, []scenario{
		{name: "defaults", manifests: defaults + with(""), want: want("memory_hard_limit = 500", "cpu_limit = 0.5", "cpu = 100 memory = 200")},
		{name: "own limit is the request", manifests: defaults + with("limits: {cpu: 300m}, requests: {memory: 150Mi}"),
			want: want("memory_hard_limit = 500", "cpu_limit = 0.3", "cpu = 300 memory = 150")},
		{name: "downward API", manifests: defaults + web("", "env: [{name: M, valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: 1Mi}}}]"), want: want(`M = "200"`)},
		{name: "max is the default", manifests: bounds + with(""), want: want("memory = 1024", "!memory_hard_limit")},
		{name: "min is the default request", manifests: limits("min: {memory: 100Mi}") + with(""), want: want("memory = 100", "memory_hard_limit = -1")},
		{name: "at the bounds", manifests: bounds + with("requests: {memory: 100Mi}, limits: {memory: 400Mi}")},
		{name: "below min", manifests: bounds + with("limits: {memory: 99Mi}"), want: want("invalid …limitrange/limits has a min of 100Mi")},
		{name: "above max", manifests: bounds + with("limits: {memory: 2Gi}"), want: want("invalid …a max of 1Gi")},
		{name: "ratio", manifests: bounds + with("requests: {memory: 100Mi}"), want: want("invalid …maxLimitRequestRatio of 4")},
		{name: "request above the default limit", manifests: defaults + with("requests: {memory: 1Gi}"), want: want("invalid …500Mi, which limitrange/limits sets")},
		{name: "other type", manifests: obj(LimitRange, "limits", "spec: {limits: [{type: Pod, max: {cpu: 1}}]}") + with(""), want: want("warning …type Container", "!cpu_limit")},
		{name: "invalid quantity", manifests: limits("default: {cpu: much}"), want: want("invalid …expected a quantity")},
		{name: "job of version 0.4.0", manifests: bounds + with("requests: {memory: 20Mi}"), cluster: Cluster{OlderJobs: map[string]bool{"web": true}}, want: want("memory_hard_limit = -1")},
		{name: "older nodes", manifests: defaults + with(""), cluster: Cluster{FeatureLevel: 2}, want: want("warning …limitrange/limits…until all agents", "!cpu_limit")},
	})
}

func TestRuntimeClass(t *testing.T) {
	class := obj(RuntimeClass, "safe", "handler: kata, overhead: {podFixed: {cpu: 250m, memory: 120Mi}}, scheduling: {nodeSelector: {vm: 'on'}}")
	const selects = "runtimeClassName: safe,"
	play(t, []scenario{
		{name: "handler and nodes", manifests: class + web(selects, ""), want: want(`runtime = "kata"`, `"${meta.vm}" value = "on"`, `kube_overhead_cpu = "250m"`)},
		{name: "overhead", manifests: class + web(selects+"initContainers: [{name: init, image: 'app:1'}],", "resources: {requests: {cpu: 100m, memory: 20Mi}, limits: {cpu: 1, memory: 30Mi}}"),
			want: want("cpu = 350 memory = 140", "memory_hard_limit = 150", "cpu_limit = 1.25", `task "init"…cpu = 50 memory = 64`)},
		{name: "conflicting selector", manifests: class + web(selects+"nodeSelector: {vm: 'off'},", ""), want: want("invalid …runtimeclass/safe selects another value")},
		{name: "unused", manifests: class + web("", ""), want: want("!runtime", "!overhead", "!meta.vm")},
		{name: "without the class", manifests: web(selects, ""), want: want(`runtime = "safe"`)},
		{name: "job of version 0.4.0", manifests: class + web(selects, ""), cluster: Cluster{OlderJobs: map[string]bool{"web": true}}, want: want(`runtime = "safe"`, "!overhead")},
	})
	objects, _ := Load(read(t, class+strings.Replace(web(selects, ""), "name: web", "name: web, namespace: shop", 1)), "default", false)
	if len(objects["shop"]) != 2 || len(objects["default"]) > 0 {
		t.Errorf("the class is not stored with its pod: %v", objects)
	}
}
