// Package varlookup resolves a template's lookups of all variables under a prefix, with the task's
// permissions. Running tasks and the dry run of `job plan` share it, so that they agree.
package varlookup

import (
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// UnderPrefix resolves a prefix lookup to the variables that the authorizer allows.
func UnderPrefix(sn *state.Snapshot, authorizer *acl.Authorizer, keys *vars.Keys, q cluster.Lookup) (all []*cluster.Variable, _ error) {
	capability, open := acl.ReadVariable, keys.Open
	if q.Kind == cluster.LookupPaths {
		capability, open = acl.ListVariable, nil
	}
	for r, err := range vars.Records(sn, q.Namespace, q.Name) {
		if err != nil {
			return nil, err
		}
		if !authorizer.Variable(capability, q.Namespace, r.Path) {
			continue
		}
		v, err := r.Variable(sn, open)
		if err != nil {
			return nil, err
		}
		all = append(all, v)
	}
	return all, nil
}

// PrefixDenied reports whether the lookup reads a directory that has variables, none of which the
// task may read.
func PrefixDenied(sn *state.Snapshot, authorizer *acl.Authorizer, q cluster.Lookup) bool {
	some, directory := false, strings.TrimSuffix(q.Name, "/")+"/"
	if q.Kind != cluster.LookupVariables {
		return false
	}
	for r, err := range vars.Records(sn, q.Namespace, q.Name) {
		if err == nil && authorizer.Variable(acl.ReadVariable, q.Namespace, r.Path) {
			return false
		}
		some = some || err == nil && strings.HasPrefix(r.Path+"/", directory)
	}
	return some
}
