// This file translates a Job's podFailurePolicy, and its limits for each index.

package kube

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/hclblock"
)

var failureActions = map[string]string{"FailJob": cluster.FailureFailGroup, "FailIndex": cluster.FailureFailIndex, "Count": cluster.FailureCount}

func (b *jobBuilder) failurePolicy() {
	parent := b.group
	if !b.podRules { // the fields are checked all the same
		parent = new(hclblock.Block)
	}
	perIndex, most, rules := b.spec.get("backoffLimitPerIndex"), b.spec.get("maxFailedIndexes"), b.spec.get("podFailurePolicy", "rules")
	policy := parent.OptionalBlock("failure_policy").Set("per_index", perIndex.int(-1) >= 0)
	if perIndex.exists() {
		if !b.isIndexed() || b.restart != "Never" {
			perIndex.fail("it needs completionMode: Indexed and restartPolicy: Never")
		}
		b.spec.get("backoffLimit").noEffect("beside backoffLimitPerIndex, limit the failures with maxFailedIndexes", "2147483647")
	}
	if most.exists() {
		if policy.Put("max_failed_indexes", most.int(0)); !perIndex.exists() {
			most.fail("it needs backoffLimitPerIndex")
		}
	}
	if rules.isSet() && b.restart != "Never" {
		rules.fail("a podFailurePolicy needs restartPolicy: Never")
	}
	for _, rule := range rules.list() {
		readFailureRule(rule, policy, perIndex.exists())
	}
}

func readFailureRule(rule field, policy *hclblock.Block, perIndex bool) {
	action, exit := rule.get("action"), rule.get("onExitCodes")
	action.required()
	switch name := action.oneOf("Count", "FailJob", "FailIndex", "Ignore"); {
	case !exit.exists():
		conditions := rule.node.All("onPodConditions")
		if rule.ignore(); name != "Ignore" || len(conditions) != 1 || conditions[0].Str("type") != "DisruptionTarget" {
			rule.warn("has no effect: pods have no conditions, and one that is drained, preempted or lost never counts as failed")
		}
	case name == "Ignore":
		rule.noEffect("a pod that exits with an error always counts as failed: raise backoffLimit")
	case name == "FailIndex" && !perIndex:
		rule.ignore()
		action.fail("FailIndex needs backoffLimitPerIndex")
	default:
		var codes []int
		for _, f := range exit.get("values").list() {
			codes = append(codes, f.int(0))
		}
		if exit.get("operator").required(); len(codes) == 0 {
			exit.get("values").required()
		}
		policy.Block("rule").Put("action", failureActions[name]).Set("task", exit.get("containerName").str()).
			Set("exit_codes", codes).Set("invert", exit.get("operator").oneOf("In", "NotIn") == "NotIn")
	}
}
