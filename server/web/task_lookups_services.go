// This file implements the service lookups of templates, with their fallback to another namespace.

package web

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/state"
)

// instancesOf returns the instances of a service, sorted by ID.
func instancesOf(sn *state.Snapshot, namespace, name string) (all []*cluster.ServiceRegistration) {
	for service := range sn.ServicesCalled(namespace, name) {
		for _, e := range registrations(sn, service) {
			if e.ServiceName == name {
				all = append(all, e)
			}
		}
	}
	slices.SortFunc(all, func(a, b *cluster.ServiceRegistration) int { return strings.Compare(a.ID, b.ID) })
	return all
}

// mayFallBack reports whether the lookup's result can come from another namespace. It is cheap, and
// false for most lookups, which then do not depend on the jobs of the whole cluster.
func (t *taskLookup) mayFallBack(sn *state.Snapshot, q cluster.Lookup) bool {
	if q.Namespace != t.alloc.Namespace() {
		return false
	}
	for range sn.Service(q.Namespace, q.Name).Endpoints() {
		return false
	}
	for ns := range sn.Namespaces() {
		if ns.Name != q.Namespace {
			return true
		}
	}
	return false
}

// serviceKeys returns the watch keys of a service lookup.
func (t *taskLookup) serviceKeys(sn *state.Snapshot, q cluster.Lookup) []state.Key {
	keys := []state.Key{state.ServiceKey(q.Namespace, q.Name), state.UnresolvedServicesKey(q.Namespace), state.TableKey(state.Namespaces)}
	if q.Namespace != t.alloc.Namespace() {
		return append(keys, acl.ServicePermissionKeys()...)
	}
	if !t.mayFallBack(sn, q) {
		return keys
	}
	for ns := range sn.Namespaces() {
		keys = append(keys, state.ServiceKey(ns.Name, q.Name), state.UnresolvedServicesKey(ns.Name))
	}
	return append(keys, declaredServicesKeys()...)
}

// resolveService returns the instances in the lookup's namespace, or else those of the fallback.
func (l *lookupHandler) resolveService(sn *state.Snapshot, t *taskLookup, q cluster.Lookup) (*cluster.LookupResult, error) {
	found := &cluster.LookupResult{Services: instancesOf(sn, q.Namespace, q.Name)}
	if len(found.Services) > 0 || !t.mayFallBack(sn, q) {
		return found, nil
	}
	var running []string
	var instances []*cluster.ServiceRegistration
	for ns := range sn.Namespaces() {
		if some := instancesOf(sn, ns.Name, q.Name); len(some) > 0 {
			running, instances = append(running, ns.Name), some
		}
	}
	if len(running) != 1 {
		return found, nil
	}
	declared, err := l.declared.get(sn, l.Core.Leadership().Epoch)
	if err != nil {
		return nil, err
	}
	if declared.Scope.Fallback(q.Namespace, q.Name, running) != "" && acl.MayReadServices(sn, t.authorizer, running[0]) {
		found.Fallback = instances
	}
	return found, nil
}
