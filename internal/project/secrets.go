// This file decides what a job's variable holds.

package project

import (
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// ownItemsKey is the item that lists the keys which a deployment has stored. No other item is ever
// removed.
const ownItemsKey = "compose/items"

// VariablePath returns the path of a job's variable, which its tasks may read without a policy.
func VariablePath(jobID string) string { return "nomad/jobs/" + cluster.VariablePath(jobID) }

// ChangedItems returns the keys whose stored values differ from the job's, sorted.
func (j *Job) ChangedItems(stored map[string]string) (keys []string) {
	for _, key := range slices.Sorted(maps.Keys(j.Items)) {
		if old, exists := stored[key]; exists && !j.Items[key].External && !j.Items[key].Live && old != j.Items[key].Value {
			keys = append(keys, key)
		}
	}
	return keys
}

// ItemValues returns the values of the job's items that a deployment stores, by key.
func (j *Job) ItemValues() map[string]string {
	values := map[string]string{}
	for key, item := range j.Items {
		if !item.External {
			values[key] = item.Value
		}
	}
	return values
}

// MergeOwnItems returns the stored items with own added. With prune, it leaves out the other items
// that an earlier call added.
func MergeOwnItems(stored, own map[string]string, prune bool) map[string]string {
	items, keys := map[string]string{}, strings.Fields(stored[ownItemsKey])
	maps.Copy(items, stored)
	delete(items, ownItemsKey)
	if prune {
		maps.DeleteFunc(items, func(key, _ string) bool { return slices.Contains(keys, key) })
		keys = nil
	}
	maps.Copy(items, own)
	if keys = slices.AppendSeq(keys, maps.Keys(own)); len(keys) > 0 {
		slices.Sort(keys)
		items[ownItemsKey] = strings.Join(slices.Compact(keys), " ")
	}
	return items
}
