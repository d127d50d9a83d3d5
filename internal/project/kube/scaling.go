// This file translates HorizontalPodAutoscalers and PodDisruptionBudgets.

package kube

import (
	"cmp"
	"math"
	"slices"

	"github.com/cluster/cluster/internal/policy/labelselector"
)

// autoscaler is a HorizontalPodAutoscaler.
type autoscaler struct {
	ref         Ref
	least, most int
	checks      []scalingCheck
}

type scalingCheck struct {
	query  string
	target float64
}

func (t *translator) readAutoscaler(root field) {
	spec := root.get("spec")
	a := &autoscaler{ref: root.object.Ref, least: spec.get("minReplicas").intIn(1, 1, maxReplicas)}
	spec.get("maxReplicas").required()
	a.most = spec.get("maxReplicas").intIn(a.least, a.least, maxReplicas)
	metrics := spec.get("metrics").list()
	for _, m := range metrics {
		if check, ok := readMetric(m); ok {
			a.checks = append(a.checks, check)
		}
	}
	if len(metrics) == 0 {
		a.checks = []scalingCheck{{"avg_cpu-allocated", float64(spec.get("targetCPUUtilizationPercentage").intIn(80, 1, 10_000))}}
	}
	spec.get("behavior").noEffect("the cluster's autoscaler has its own limits: see its guide")
	f := spec.get("scaleTargetRef")
	f.ignore("apiVersion")
	switch target := (Ref{Kind(f.get("kind").required()), f.get("name").required()}); {
	case !target.Kind.IsScalable():
		f.warn("has no effect: only a Deployment, StatefulSet, ReplicaSet or ReplicationController can be scaled")
	case target.Kind == StatefulSet && t.objects[target] != nil && len(t.objects[target].Root.All("spec", "volumeClaimTemplates")) > 0:
		f.warn("has no effect, because an autoscaler does not create the volumes of further pods: set replicas, or run `cluster kube scale`")
	case t.autoscalers[target] != nil:
		f.fail("%s scales this workload too: remove one of the two", t.autoscalers[target].ref)
	default:
		if t.autoscalers[target] = a; t.objects[target] == nil {
			f.warn("has no effect until %s is applied", target)
		}
	}
}

func readMetric(m field) (_ scalingCheck, ok bool) {
	resource := m.get("resource")
	name := resource.get("name").str()
	if m.get("type").str() != "Resource" || name != "cpu" && name != "memory" {
		m.noEffect("only the resources cpu and memory can be used")
		return scalingCheck{}, false
	}
	target := resource.get("target")
	target.ignore("type")
	if percent := target.get("averageUtilization").or(resource.get("targetAverageUtilization")).int(0); percent > 0 {
		return scalingCheck{"avg_" + name + "-allocated", float64(percent)}, true
	}
	value := target.get("averageValue").or(resource.get("targetAverageValue")).quantity()
	if value == 0 {
		target.fail("set averageUtilization or averageValue")
	}
	if name == "cpu" {
		value *= 100 // percent of a core
	}
	return scalingCheck{"avg_" + name, value}, true
}

func (b *jobBuilder) scaling(a *autoscaler) {
	policy := b.group.Block("scaling").Put("min", a.least).Put("max", a.most).OptionalBlock("policy")
	for _, c := range a.checks {
		policy.Block("check", c.query).Put("query", c.query).Block("strategy", "target-value").Put("target", c.target)
	}
}

// budget is a PodDisruptionBudget.
type budget struct {
	ref                          Ref
	selector                     labelselector.Selector
	minAvailable, maxUnavailable field
}

func (t *translator) readBudget(root field) {
	spec := root.get("spec")
	spec.ignore("unhealthyPodEvictionPolicy")
	d := &budget{root.object.Ref, spec.get("selector").selector(), spec.get("minAvailable"), spec.get("maxUnavailable")}
	d.allowed(1)
	if spec.get("selector").exists() {
		t.budgets = append(t.budgets, d)
	}
}

// allowed returns how many of count pods can be unavailable.
func (d *budget) allowed(count int) int {
	if d.maxUnavailable.exists() {
		return d.maxUnavailable.share("0", count, math.Ceil)
	}
	return max(count-d.minAvailable.share("0", count, math.Ceil), 0)
}

// migrate limits how many pods a drain moves at a time.
func (b *jobBuilder) migrate() {
	var limits []int
	for _, d := range b.budgets {
		if d.selector.Matches(b.labels) {
			b.use(d.ref)
			limits = append(limits, d.allowed(cmp.Or(b.declared, 1)))
		}
	}
	if len(limits) > 0 {
		b.group.Block("migrate").Put("max_parallel", slices.Min(limits))
	}
}
