// This file implements the routes that set whether authentication is required, and that check a
// permission.

package web

import (
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// aclEnforcer reports the state of ACL enforcement. A backend may implement it.
type aclEnforcer interface {
	// CheckAuthSupported returns nil if all servers support authentication, or else an error that
	// names a server that does not.
	CheckAuthSupported() error
	// Established reports whether this server has received the state with the ACL rules.
	Established() bool
	// ACLResetIndex returns the bootstrap index for which a new bootstrap is allowed, or 0.
	ACLResetIndex() uint64
}

var _ aclEnforcer = (*server.Server)(nil)

func (h *apiHandler) enforcementEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.AccessRead: {read: func(_ *request, sn *state.Snapshot) (readResult, error) {
			return staticResult(api.Access{Closed: acl.IsEnforced(sn)}, acl.Changed()), nil
		}},
		api.AccessWrite: {write: h.setEnforcement, audit: "make cluster"},
		api.AccessMay:   {local: h.checkPermission},
	}
}

// checkPermission authorizes a caller on behalf of a client agent, which has no ACL state.
func (h *apiHandler) checkPermission(r *request) (any, error) {
	requested := api.Capability(r.arg)
	if !slices.ContainsFunc(api.Routes(), func(route api.Route) bool { return route.Needs == requested }) {
		return nil, cluster.Errorf(cluster.CodeInvalid, "check permission: no route requires that capability")
	}
	resource := acl.Resource{Namespace: r.namespace, Job: r.URL.Query().Get("job"), Variable: strings.Trim(r.URL.Query().Get("variable"), "/"), Node: r.caller.Via}
	if resource.Variable == "" && strings.HasPrefix(string(requested), "variables:") && r.authorizer.Some(requested, resource.Namespace) {
		return api.AuthzResult{}, nil
	}
	if err := h.requireCapability(r, requested, resource); err != nil {
		return api.AuthzResult{Refusal: err.Error()}, nil
	}
	return api.AuthzResult{}, nil
}

// aclStateMissing reports whether this server has not received the ACL rules yet.
func (h *handlerBase) aclStateMissing() bool {
	c, ok := h.Core.(aclEnforcer)
	return ok && !c.Established()
}

// canBootstrap reports whether a bootstrap is allowed. first is the index of the previous one, or
// 0.
func (h *apiHandler) canBootstrap(first uint64) bool {
	c, ok := h.Core.(aclEnforcer)
	return first == 0 || ok && c.ACLResetIndex() == first
}

// setEnforcement sets whether the cluster requires authentication.
func (h *apiHandler) setEnforcement(r *request) (writeResult, error) {
	var want api.Access
	if err := r.decode("access", &want); err != nil {
		return writeResult{}, err
	}
	if c, ok := h.Core.(aclEnforcer); ok && want.Closed {
		if err := c.CheckAuthSupported(); err != nil {
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "require authentication: %w", err)
		}
	}
	r.auditObject("", map[bool]string{true: "closed", false: "open"}[want.Closed])
	return aclHandler{apiHandler: h}.applyChange(r, aclChange{prepare: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		if acl.IsEnforced(sn) == want.Closed {
			return nil, nil
		}
		swap, err := acl.SetEnforced(sn, want.Closed, time.Now().UnixNano())
		return []state.MetaSwap{swap}, err
	}})
}
