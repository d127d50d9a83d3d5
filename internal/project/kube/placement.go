// This file translates node selectors, affinity and topology spread.

package kube

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/policy/labelselector"
	"github.com/cluster/cluster/internal/text/hclblock"
)

const (
	hostnameLabel = "kubernetes.io/hostname"
	required      = "requiredDuringSchedulingIgnoredDuringExecution"
	preferred     = "preferredDuringSchedulingIgnoredDuringExecution"
)

var wellKnownLabels = map[string]string{
	hostnameLabel: "node.unique.name", "metadata.name": "node.unique.name",
	"kubernetes.io/os": "attr.kernel.name", "beta.kubernetes.io/os": "attr.kernel.name",
	"kubernetes.io/arch": "attr.cpu.arch", "beta.kubernetes.io/arch": "attr.cpu.arch",
	"topology.kubernetes.io/zone": "node.datacenter", "failure-domain.beta.kubernetes.io/zone": "node.datacenter",
}

// nodeAttribute returns the attribute for a node label. A reference cannot contain a slash.
func nodeAttribute(label string) hclblock.Expression {
	return hclblock.Reference(cmp.Or(wellKnownLabels[label], "meta."+strings.ReplaceAll(label, "/", ".")))
}

// condition is a constraint or an affinity.
type condition struct{ label, operator, value string }

func (c condition) write(b *hclblock.Block) *hclblock.Block {
	b.Put("attribute", nodeAttribute(c.label))
	if c.operator != "=" {
		b.Put("operator", c.operator)
	}
	return b.Set("value", c.value)
}

func (b *jobBuilder) placement() {
	var conditions []condition
	selector := b.nodeSelector()
	for _, label := range slices.Sorted(maps.Keys(selector)) {
		conditions = append(conditions, isIn(label, []string{selector[label]}))
	}
	if name := b.pod.get("nodeName").str(); name != "" {
		conditions = append(conditions, condition{hostnameLabel, "=", name})
	}
	if name := b.pod.get("os", "name").str(); name != "" {
		conditions = append(conditions, condition{"kubernetes.io/os", "=", name})
	}
	affinity := b.pod.get("affinity")
	conditions = append(conditions, requiredNodes(affinity.get("nodeAffinity", required, "nodeSelectorTerms"))...)
	for _, c := range conditions {
		b.constrain(c)
	}
	for _, p := range affinity.get("nodeAffinity", preferred).list() {
		weight, conditions := p.get("weight").intIn(1, 1, 100), nodeConditions(p.get("preference"))
		for _, c := range conditions {
			share := max(weight/len(conditions), 1)
			if c.operator == "is_not_set" {
				share = -share
			}
			if strings.HasSuffix(c.operator, "_set") { // an affinity lacks these operators
				c.operator, c.value = "regexp", ".*"
			}
			if b.object.Kind != DaemonSet {
				c.write(b.group.Block("affinity")).Put("weight", share)
			}
		}
	}
	affinity.get("podAffinity").noEffect("pods that share a claim run on one node anyway; for others, use nodeSelector")
	b.antiAffinity(affinity.get("podAntiAffinity"))
	b.warnOfAdoption()
}

// warnOfAdoption reports the Pods that Kubernetes would count among a controller's replicas.
func (b *jobBuilder) warnOfAdoption() {
	if b.object.Kind != ReplicaSet && b.object.Kind != ReplicationController {
		return
	}
	f, selector := b.spec.get("selector"), selectorOf(b.labels)
	if b.object.Kind == ReplicaSet {
		selector = f.selector()
	} else if f.isSet() {
		selector = selectorOf(f.labels())
	}
	for _, w := range b.selectWorkloads(selector) {
		if w.object.Kind == Pod && len(selector) > 0 {
			f.warn("%s matches but is not adopted, so it runs in addition to the replicas: delete it, or change its labels", w.object.Ref)
		}
	}
}

func (b *jobBuilder) constrain(c condition) {
	c.write(b.group.Block("constraint"))
	b.constrained = b.constrained || !strings.HasPrefix(wellKnownLabels[c.label], "attr.")
}

func isIn(label string, values []string) condition {
	switch {
	case len(values) == 1 && values[0] == "": // as in node-role.kubernetes.io/worker: ""
		return condition{label, "is_set", ""}
	case len(values) == 1:
		return condition{label, "=", values[0]}
	}
	var quoted []string
	for _, value := range values {
		quoted = append(quoted, regexp.QuoteMeta(value))
	}
	return condition{label, "regexp", "^(" + strings.Join(quoted, "|") + ")$"}
}

// requiredNodes reads node selector terms. Jobs have no alternatives, so several terms must differ only
// in the values of one label.
func requiredNodes(f field) []condition {
	terms := f.list()
	if len(terms) == 1 {
		return nodeConditions(terms[0])
	}
	var label string
	var values []string
	for _, term := range terms {
		expressions := term.get("matchExpressions").list()
		if len(expressions) == 1 {
			label = cmp.Or(label, expressions[0].get("key").str())
		}
		if len(expressions) != 1 || expressions[0].get("operator").str() != "In" || expressions[0].get("key").str() != label {
			f.ignore()
			f.report(Missing, "alternative terms are not supported: give the suitable nodes a label with `cluster node meta apply`, and select that")
			return nil
		}
		values = append(values, expressions[0].get("values").strs()...)
	}
	if label == "" {
		return nil
	}
	return []condition{isIn(label, values)}
}

func nodeConditions(term field) (all []condition) {
	for _, e := range slices.Concat(term.get("matchExpressions").list(), term.get("matchFields").list()) {
		label, values := e.get("key").required(), e.get("values").strs()
		if !labelselector.IsKey(label) {
			e.fail("invalid label key")
		}
		switch operator := e.get("operator").oneOf("In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"); operator {
		case "In":
			all = append(all, isIn(label, values))
		case "Exists":
			all = append(all, condition{label, "is_set", ""})
		case "DoesNotExist":
			all = append(all, condition{label, "is_not_set", ""})
		default:
			for _, value := range values {
				all = append(all, condition{label, map[string]string{"NotIn": "!=", "Gt": ">", "Lt": "<"}[operator], value})
			}
		}
	}
	return all
}

// antiAffinity translates the terms that keep a workload's own pods apart. The scheduler prefers
// different nodes for them anyway.
func (b *jobBuilder) antiAffinity(anti field) {
	selectsItself := func(term field) bool {
		term.ignore("namespaces", "namespaceSelector", "matchLabelKeys")
		if !term.get("labelSelector").selector().Matches(b.labels) {
			term.warn("has no effect, because it selects the pods of other workloads: keep them apart with nodeSelector")
			return false
		}
		return b.object.Kind != DaemonSet
	}
	var spreads []string
	for _, term := range anti.get(required).list() {
		switch label := term.get("topologyKey").required(); {
		case !selectsItself(term):
		case label == hostnameLabel:
			b.group.Block("constraint").Put("distinct_hosts", true)
		default:
			condition{label, "distinct_property", "1"}.write(b.group.Block("constraint"))
		}
	}
	for _, p := range anti.get(preferred).list() {
		p.ignore("weight")
		if label := p.get("podAffinityTerm", "topologyKey").required(); selectsItself(p.get("podAffinityTerm")) && label != hostnameLabel {
			spreads = append(spreads, label)
		}
	}
	for _, c := range b.pod.get("topologySpreadConstraints").list() {
		c.ignore("maxSkew", "minDomains", "nodeAffinityPolicy", "nodeTaintsPolicy")
		if f := c.get("whenUnsatisfiable"); f.oneOf("DoNotSchedule", "ScheduleAnyway") == "DoNotSchedule" {
			f.warn("DoNotSchedule acts as ScheduleAnyway: to enforce one pod per domain, use a required podAntiAffinity")
		}
		if label := c.get("topologyKey").required(); selectsItself(c) {
			spreads = append(spreads, label)
		}
	}
	slices.Sort(spreads)
	for _, label := range slices.Compact(spreads) {
		b.group.Block("spread").Put("attribute", nodeAttribute(label))
	}
}
