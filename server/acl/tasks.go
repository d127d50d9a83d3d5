package acl

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// Capabilities for variables, which policies give by path.
const (
	ListVariable api.Capability = "list"
	ReadVariable api.Capability = "read"
)

// ownPaths are the variables that a task may read without a policy.
type ownPaths struct {
	namespace string
	paths     []string
	all       bool // every path of the namespace
}

func (o ownPaths) has(c api.Capability, namespace, path string) bool {
	return (c == ReadVariable || c == ListVariable) && o.namespace != "" && namespace == o.namespace && (o.all || slices.Contains(o.paths, path))
}

// Family is the job that counts for what may be read: for a launch of a periodic or parameterized job, that one.
func Family(job *cluster.Job) string { return cmp.Or(job.ParentID, job.ID) }

// OwnPath is the variable that all tasks of the job may read. Names have characters that paths may not have.
func OwnPath(job *cluster.Job) string { return cluster.VariablePath("nomad/jobs/" + Family(job)) }

// TaskRights are what a task of the allocation may do: what policies give that are bound to it, and to read the variables of its job, group
// and itself. While nobody has set up access control it may read all variables of its namespace: nobody is kept from them then.
func TaskRights(sn *state.Snapshot, alloc *cluster.Allocation, task string) (*Rights, error) {
	namespace, job := alloc.Namespace(), Family(alloc.Job)
	var policies []*Policy
	since := uint64(0)
	for policy, err := range Policies(sn) {
		if err != nil {
			return nil, err
		}
		if !isBoundTo(policy.JobACL, namespace, job, alloc.TaskGroup, task) {
			continue
		}
		since = max(since, policy.ModifyIndex)
		rules, err := parseStored(policy.Rules)
		if err != nil {
			return nil, fmt.Errorf("policy %q: %w", policy.Name, err)
		}
		policies = append(policies, rules)
	}
	rights, err := Of(policies...)
	if err != nil {
		return nil, err
	}
	rights.since = since
	rights.task = ownPaths{namespace: namespace, all: !Any(sn), paths: taskPaths(alloc.Job, alloc.TaskGroup, task)}
	return rights, nil
}

// taskPaths are the variables that a task may always read.
func taskPaths(job *cluster.Job, group, task string) []string {
	own := OwnPath(job)
	return []string{"nomad/jobs", own, own + cluster.VariablePath("/"+group), own + cluster.VariablePath("/"+group+"/"+task)}
}

// Since is the index at which the policies of a task last changed, 0 if there are none.
func (r *Rights) Since() uint64 { return r.since }

// PoliciesChanged is what to wait for: it changes when a task may be given more.
func PoliciesChanged() state.Key { return state.MetasKey(policyKeyPrefix) }

func isBoundTo(to *cluster.JobACL, namespace, job, group, task string) bool {
	return to != nil && cmp.Or(to.Namespace, cluster.DefaultNamespace) == namespace && (to.JobID == "" || to.JobID == job) &&
		(to.Group == "" || to.Group == group) && (to.Task == "" || to.Task == task)
}
