// This file keeps api.ManageProjects from giving access to hosts.

package web

import (
	"fmt"
	"path"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
)

// isLimited reports whether the caller has a capability only through api.ManageProjects. A run with opt-ins
// is not limited, because an operator has given them, and its guard applies.
func (r *request) isLimited(c api.Capability, resource acl.Resource) bool {
	return !r.authorizer.Explicit().May(c, resource) && (r.run == nil || len(r.run.Allow) == 0)
}

// protectedError returns the denial for a protected object, or nil if reason is "".
func protectedError(object, reason, remedy string) error {
	if reason == "" {
		return nil
	}
	return cluster.Errorf(cluster.CodeForbidden, "Permission denied: %q does not cover %s, because %s: ask an administrator to make the change, or for %s",
		acl.PhraseFor(api.ManageProjects), object, reason, remedy)
}

// authorizeProtected denies a route that would change a protected variable or volume. The caller has the
// route's capability.
func (h *handlerBase) authorizeProtected(r *request, sn *state.Snapshot, resource acl.Resource) error {
	switch r.route.Needs {
	case api.WriteVariable, api.DestroyVariable:
		if !r.isLimited(r.route.Needs, resource) {
			return nil
		}
		protection, err := projects.NewProtection(sn, h.variables.keys.Open, resource.Namespace, r.authorizer)
		if err != nil {
			return err
		}
		reason, err := protection.Variable(path.Clean(resource.Variable))
		if err != nil {
			return err
		}
		return protectedError(fmt.Sprintf("variable %.128q", resource.Variable), reason,
			`a policy with that path and the capabilities "read", "write" and "destroy"`)
	case api.CreateVolume, api.WriteVolume, api.DeleteVolume:
		id, _ := cluster.ParseID(strings.ToLower(r.arg))
		name := r.query.Get("name") // of an adopted copy
		if v := sn.Volume(id); v != nil && strings.Contains(r.route.Path, "{volume}") {
			name = v.Name
		}
		return h.authorizeVolume(r, sn, r.route.Needs, &cluster.Volume{Namespace: resource.Namespace, ID: id, Name: name})
	}
	return nil
}

// authorizeVolume denies a capability on a protected volume, which need not exist. Its ID or name can be zero.
func (h *handlerBase) authorizeVolume(r *request, sn *state.Snapshot, c api.Capability, v *cluster.Volume) error {
	write := c != api.ReadVolume
	if v.ID.IsZero() && v.Name == "" || !r.isLimited(c, acl.Resource{Namespace: v.Namespace}) || v.Name != "" && r.authorizer.Volume(v.Name, write) {
		return nil
	}
	protection, err := projects.NewProtection(sn, h.variables.keys.Open, v.Namespace, r.authorizer)
	if err != nil {
		return err
	}
	name, reason := v.Name, protection.Volume(v.Name, write)
	for n := range sn.Nodes() {
		for _, old := range volumes.OldCopies(sn, n) { // its ID brings it back
			if old.ID == v.ID && old.Namespace == v.Namespace && reason == "" {
				name, reason = old.Name, protection.OldCopy(old)
			}
		}
	}
	return protectedError(fmt.Sprintf("volume %.128q", name), reason, fmt.Sprintf("a policy with host_volume %.128q { policy = \"write\" }", name))
}
