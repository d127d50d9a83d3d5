// This file implements the permissions of tasks.

package acl

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// Capabilities for variables, which policies grant by path.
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

// Family returns the job ID that policies bind to: the parent's for a child job, otherwise the
// job's own.
func Family(job *cluster.Job) string { return cmp.Or(job.ParentID, job.ID) }

// OwnPath returns the path of the variable that all tasks of the job may read. Characters that
// paths cannot contain are escaped.
func OwnPath(job *cluster.Job) string { return cluster.VariablePath("nomad/jobs/" + Family(job)) }

// TaskAuthorizer returns a task's permissions: those of its bound policies, and read access to the
// variables of its job, group and task. Until the first token is created, it may read all variables
// of its namespace, unless its project is deployed from Git or an upload.
func TaskAuthorizer(sn *state.Snapshot, alloc *cluster.Allocation, task string) (*Authorizer, error) {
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
	confined := sn.Meta(metakey.ProjectConfinedPrefix+namespace+"/"+syncjob.ProjectOf(alloc.Job)) != nil
	rights.task = ownPaths{namespace: namespace, all: !HasEverHadToken(sn) && !confined, paths: taskPaths(alloc.Job, alloc.TaskGroup, task)}
	return rights, nil
}

// taskPaths returns the variables that a task may always read.
func taskPaths(job *cluster.Job, group, task string) []string {
	own := OwnPath(job)
	return []string{"nomad/jobs", own, own + cluster.VariablePath("/"+group), own + cluster.VariablePath("/"+group+"/"+task)}
}

// IsTaskIn reports whether these are the permissions of a task in the namespace, which may be
// cluster.AllNamespaces.
func (a *Authorizer) IsTaskIn(namespace string) bool {
	return a.task.namespace != "" && (namespace == a.task.namespace || namespace == cluster.AllNamespaces)
}

// Since returns the index at which a task's policies last changed, or 0 if it has none.
func (a *Authorizer) Since() uint64 { return a.since }

// PoliciesChanged returns the watch key for changes to any policy.
func PoliciesChanged() state.Key { return state.MetasKey(metakey.ACLPolicyPrefix) }

func isBoundTo(to *cluster.JobACL, namespace, job, group, task string) bool {
	return to != nil && cmp.Or(to.Namespace, cluster.DefaultNamespace) == namespace && (to.JobID == "" || to.JobID == job) &&
		(to.Group == "" || to.Group == group) && (to.Task == "" || to.Task == task)
}
