// This file decides which tasks may read the services of other namespaces.

package acl

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// ServicesRestricted reports whether tasks need a policy for the services of other namespaces. They do
// not while any caller of the API may read those, or while only the hosts' operators can run jobs
// because there has never been a token.
func ServicesRestricted(sn *state.Snapshot) bool { return IsEnforced(sn) && HasEverHadToken(sn) }

// ServicePermissionKeys returns the watch keys of [MayReadServices].
func ServicePermissionKeys() []state.Key {
	return []state.Key{PoliciesChanged(), EnforcementKey(), state.MetaKey(metakey.ACLTokenCreated)}
}

// MayReadServices reports whether a task with these permissions may read the services of another
// namespace.
func MayReadServices(sn *state.Snapshot, task *Authorizer, namespace string) bool {
	return !ServicesRestricted(sn) || task.May(api.ReadJob, Resource{Namespace: namespace})
}

// ServiceReaders returns the groups with a task whose policies let it read the services of other
// namespaces. A policy that cannot be read grants nothing.
func ServiceReaders(sn *state.Snapshot) (all []cluster.ServiceReader) {
	var bindings []*cluster.JobACL
	for policy, err := range Policies(sn) {
		if err == nil && policy.JobACL != nil {
			bindings = append(bindings, policy.JobACL)
		}
	}
	if len(bindings) == 0 {
		return nil
	}
	seen := map[cluster.ServiceCaller]bool{} // child jobs share their parent's policies
	for job := range sn.Jobs(cluster.AllNamespaces, "") {
		for i := range job.TaskGroups {
			alloc := &cluster.Allocation{Job: job, TaskGroup: job.TaskGroups[i].Name}
			caller := alloc.ServiceCaller()
			if seen[caller] {
				continue
			}
			seen[caller] = true
			if namespaces := readableNamespaces(sn, alloc, bindings); len(namespaces) > 0 {
				all = append(all, cluster.ServiceReader{ServiceCaller: caller, Namespaces: namespaces})
			}
		}
	}
	return all
}

// readableNamespaces returns the other namespaces that any task of the allocation may read.
func readableNamespaces(sn *state.Snapshot, alloc *cluster.Allocation, bindings []*cluster.JobACL) (all []string) {
	for _, task := range alloc.Group().Tasks {
		isBound := func(to *cluster.JobACL) bool {
			return isBoundTo(to, alloc.Namespace(), Family(alloc.Job), alloc.TaskGroup, task.Name)
		}
		if !slices.ContainsFunc(bindings, isBound) { // avoids compiling policies for most jobs
			continue
		}
		authorizer, err := TaskAuthorizer(sn, alloc, task.Name)
		if err != nil {
			continue
		}
		for ns := range sn.Namespaces() {
			if ns.Name != alloc.Namespace() && !slices.Contains(all, ns.Name) && MayReadServices(sn, authorizer, ns.Name) {
				all = append(all, ns.Name)
			}
		}
	}
	return all
}
