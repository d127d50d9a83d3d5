// This file reads labels and label selectors.

package kube

import (
	"maps"
	"slices"

	"github.com/cluster/cluster/internal/policy/labelselector"
)

// labels reads a map of labels.
func (f field) labels() map[string]string {
	for _, entry := range f.entries() {
		if !labelselector.IsKey(entry.key()) || !labelselector.IsValue(entry.str()) {
			entry.fail("invalid label: use up to 63 letters, digits and the characters -_.")
		}
	}
	return f.strMap()
}

func selectorOf(labels map[string]string) (s labelselector.Selector) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		s = append(s, labelselector.Requirement{Key: key, Values: []string{labels[key]}})
	}
	return s
}

// selector reads matchLabels and matchExpressions.
func (f field) selector() labelselector.Selector {
	s := selectorOf(f.get("matchLabels").labels())
	for _, e := range f.get("matchExpressions").list() {
		e.get("operator").required()
		operator := e.get("operator").oneOf("In", "NotIn", "Exists", "DoesNotExist")
		r := labelselector.Requirement{Key: e.get("key").required(), Values: e.get("values").strs(), Not: operator == "NotIn" || operator == "DoesNotExist"}
		if needsValues := operator == "In" || operator == "NotIn"; needsValues != (len(r.Values) > 0) || !r.Valid() {
			e.fail("invalid expression: In and NotIn need a key and values, and the other operators only a key")
		}
		s = append(s, r)
	}
	return s
}

// A StatefulSet gives these labels to its pods.
const podNameLabel, podIndexLabel = "statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index"

// perPodLabels tell the pods of one workload apart in Kubernetes.
var perPodLabels = []string{podNameLabel, podIndexLabel, "batch.kubernetes.io/job-completion-index"}

// absentLabel returns a label of the selector that Kubernetes adds to pods and that they lack here, or "".
func absentLabel(s labelselector.Selector) string {
	for _, r := range s {
		if slices.Contains(perPodLabels, r.Key) || slices.Contains(generatedLabels, r.Key) {
			return r.Key
		}
	}
	return ""
}
