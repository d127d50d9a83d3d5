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

// aclEnforcer is what the leader says of closing the cluster. A core may be one.
type aclEnforcer interface {
	// MayClose is nil if all servers ask who somebody is, else it names one that does not.
	MayClose() error
	// Established reports whether the state has come that says who may what.
	Established() bool
	// Reset is the index of the first token after which another may be made, 0 for none.
	Reset() uint64
}

var _ aclEnforcer = (*server.Server)(nil)

func (h *apiHandler) enforcementEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.AccessRead: {read: func(_ *request, sn *state.Snapshot) (readResult, error) {
			return staticResult(api.Access{Closed: acl.IsClosed(sn)}, acl.Changed()), nil
		}},
		api.AccessWrite: {write: h.setEnforcement},
		api.AccessMay:   {local: h.checkPermission},
	}
}

// checkPermission judges for a node's agent, which knows no rights itself.
func (h *apiHandler) checkPermission(r *request) (any, error) {
	requested := api.Capability(r.arg)
	if !slices.ContainsFunc(api.Routes(), func(route api.Route) bool { return route.Needs == requested }) {
		return nil, cluster.Errorf(cluster.CodeInvalid, "check permission: no route requires that capability")
	}
	resource := acl.Subject{Namespace: r.namespace, Job: r.URL.Query().Get("job"), Variable: strings.Trim(r.URL.Query().Get("variable"), "/"), Node: r.caller.Via}
	if resource.Variable == "" && strings.HasPrefix(string(requested), "variables:") && r.authorizer.Some(requested, resource.Namespace) {
		return api.Verdict{}, nil
	}
	if err := h.requireCapability(r, requested, resource); err != nil {
		return api.Verdict{Refusal: err.Error()}, nil
	}
	return api.Verdict{}, nil
}

// aclStateMissing reports whether this server has not been told yet who may do what.
func (h *apiHandler) aclStateMissing() bool {
	c, ok := h.Core.(aclEnforcer)
	return ok && !c.Established()
}

// canBootstrap reports whether another first token may be made after that of the index.
func (h *apiHandler) canBootstrap(first uint64) bool {
	c, ok := h.Core.(aclEnforcer)
	return first == 0 || ok && c.Reset() == first
}

// setEnforcement closes the cluster or opens it.
func (h *apiHandler) setEnforcement(r *request) (writeResult, error) {
	var want api.Access
	if err := r.decode("access", &want); err != nil {
		return writeResult{}, err
	}
	if c, ok := h.Core.(aclEnforcer); ok && want.Closed {
		if err := c.MayClose(); err != nil {
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "require authentication: %w", err)
		}
	}
	r.auditObject("", map[bool]string{true: "closed", false: "open"}[want.Closed])
	return aclHandler{apiHandler: h}.applyChange(r, aclChange{prepare: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		if acl.IsClosed(sn) == want.Closed {
			return nil, nil
		}
		swap, err := acl.Close(sn, want.Closed, time.Now().UnixNano())
		return []state.MetaSwap{swap}, err
	}})
}
