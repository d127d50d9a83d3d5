// This file implements the routes for ACL policies and roles, and the shared steps of ACL writes.

package web

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// sealer encrypts secrets for the state so that only servers can read them. A backend may implement
// it.
type sealer interface {
	// SealSecret encrypts secret for the given purpose. It fails with CodeUnavailable while the
	// server has no key.
	SealSecret(purpose string, secret []byte) ([]byte, error)
	// OpenSecret decrypts the result of SealSecret, on any server.
	OpenSecret(purpose string, sealed []byte) ([]byte, error)
	// WaitForReplication waits until all live servers have applied the log entry. It gives up after
	// a short time if a server does not confirm.
	WaitForReplication(ctx context.Context, index uint64)
}

// aclHandler serves the routes for ACL tokens, policies and roles.
type aclHandler struct {
	*apiHandler
	sealer sealer
}

func (h *apiHandler) aclEndpoints() map[api.Route]endpoint {
	secrets, ok := h.Core.(sealer)
	if !ok {
		return nil
	}
	a := aclHandler{h, secrets}
	return map[api.Route]endpoint{
		api.ACLPoliciesList: {read: listPolicies},
		api.ACLPolicySelf:   {read: listOwnPolicies},
		api.ACLPolicyRead:   {read: readPolicy},
		api.ACLPolicyWrite:  {write: a.writePolicy, audit: "write policy"},
		api.ACLPolicyDelete: {write: a.deletePolicy, audit: "delete policy"},
		api.ACLRolesList:    {read: listRoles},
		api.ACLRoleRead:     {read: func(r *request, sn *state.Snapshot) (readResult, error) { return readRole(r, sn, acl.Role) }},
		api.ACLRoleByName:   {read: func(r *request, sn *state.Snapshot) (readResult, error) { return readRole(r, sn, acl.RoleNamed) }},
		api.ACLRoleCreate:   {write: a.writeRole, audit: "write role"},
		api.ACLRoleWrite:    {write: a.writeRole, audit: "write role"},
		api.ACLRoleDelete:   {write: a.deleteRole, audit: "delete role"},
		api.ACLBootstrap:    {write: a.bootstrap, audit: "make first token"},
		api.ACLTokensList:   {read: listTokens},
		api.ACLTokenSelf:    {read: readOwnToken},
		api.ACLTokenRead:    {read: a.readToken},
		api.ACLTokenCreate:  {write: a.createToken, audit: "make token"},
		api.ACLTokenWrite:   {write: a.writeToken, audit: "write token"},
		api.ACLTokenDelete:  {write: a.deleteToken, audit: "delete token"},

		api.ACLOneTimeCreate: {write: a.createOneTimeToken, audit: "make one-time token"},
		api.ACLOneTimeTrade:  {write: a.exchangeOneTimeToken, audit: "use one-time token"},
	}
}

// aclChange is a write to ACL objects. Both functions receive the latest state, and prepare is
// called again after a conflict.
type aclChange struct {
	prepare func(*state.Snapshot) ([]state.MetaSwap, error)
	respond func(*state.Snapshot) (any, error) // builds the response after the write; nil means no response value
}

// applyChange applies c once per request ID, however often the request is retried.
func (a aclHandler) applyChange(r *request, c aclChange) (writeResult, error) {
	done, err := a.writeOnce(r, func(sn *state.Snapshot) (writeResult, error) {
		swaps, err := c.prepare(sn)
		if err != nil {
			return writeResult{}, err
		}
		result, err := a.Core.Apply(r.Context(), &state.SwapMeta{At: time.Now().UnixNano(), RequestID: r.requestID(), Swaps: swaps})
		return writeResult{index: result.Index}, err
	})
	if err != nil {
		return done, err
	}
	if s, ok := a.Core.(sealer); ok {
		s.WaitForReplication(r.Context(), done.index) // so that every server enforces it on the next request
	}
	if c.respond == nil {
		return done, nil
	}
	done.value, err = c.respond(a.Core.Snapshot())
	return done, err
}

// canManageACL reports whether the caller may see all ACL objects. Other callers see only their
// own.
func (r *request) canManageACL() bool { return r.authorizer.May(api.ManageAccess, acl.Resource{}) }

// callerPolicies returns the names of the caller's policies.
func (r *request) callerPolicies(sn *state.Snapshot) ([]string, error) {
	if r.token == nil {
		return []string{cluster.AnonymousPolicy}, nil
	}
	return acl.PoliciesOf(sn, r.token)
}

// collectMatching collects the objects for which keep returns true, and stops at the first error.
func collectMatching[T any](objects iter.Seq2[*T, error], keep func(*T) bool) ([]*T, error) {
	var kept []*T
	for object, err := range objects {
		if err != nil {
			return nil, err
		}
		if keep(object) {
			kept = append(kept, object)
		}
	}
	return kept, nil
}

func listPolicies(r *request, sn *state.Snapshot) (readResult, error) {
	if r.canManageACL() {
		return listPoliciesMatching(r, sn, func(string) bool { return true })
	}
	return listOwnPolicies(r, sn)
}

func listOwnPolicies(r *request, sn *state.Snapshot) (readResult, error) {
	own, err := r.callerPolicies(sn)
	if err != nil {
		return readResult{}, err
	}
	return listPoliciesMatching(r, sn, func(name string) bool { return slices.Contains(own, name) })
}

func listPoliciesMatching(r *request, sn *state.Snapshot, show func(name string) bool) (readResult, error) {
	found, err := collectMatching(acl.Policies(sn), func(p *cluster.ACLPolicy) bool { return r.matchesPrefix(p.Name) && show(p.Name) })
	return readResult{[]state.Key{acl.Changed()}, func(api.Meta) (any, error) {
		return lister[cluster.ACLPolicy, *cluster.ACLPolicy]{
			cursor: func(p *cluster.ACLPolicy) cursor { return cursor{id: p.Name} },
			view: func(p *cluster.ACLPolicy) *cluster.ACLPolicy {
				stub := *p
				stub.Rules = ""
				return &stub
			},
			sorted: true,
		}.list(r, slices.Values(found))
	}}, err
}

// notFoundOrHidden is the result for an object that does not exist or that the caller may not see.
func notFoundOrHidden(r *request, what string) (readResult, error) {
	if r.canManageACL() {
		return notFoundResult(what, acl.Changed()), nil
	}
	return readResult{}, cluster.Errorf(cluster.CodeNotFound, "%s not found: only those attached to your token are visible", what)
}

func readPolicy(r *request, sn *state.Snapshot) (readResult, error) {
	own, err := r.callerPolicies(sn)
	if err != nil {
		return readResult{}, err
	}
	p, err := acl.PolicyNamed(sn, r.arg)
	if p == nil || !r.canManageACL() && !slices.Contains(own, p.Name) {
		return notFoundOrHidden(r, "ACL policy")
	}
	return staticResult(p, acl.Changed()), err
}

// maxDescription limits the description of a policy or role, and maxTokenName the name of a token,
// in bytes.
const (
	maxDescription = 256
	maxTokenName   = 256
)

func (a aclHandler) writePolicy(r *request) (writeResult, error) {
	var p cluster.ACLPolicy
	if err := r.decode("policy", &p); err != nil {
		return writeResult{}, err
	}
	p.Name = cmp.Or(p.Name, r.arg)
	if p.Name != r.arg {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "write policy %.128q: the path has %.128q; use the same name", p.Name, r.arg)
	}
	if err := checkPolicy(&p); err != nil {
		return writeResult{}, err
	}
	if err := a.checkNewCapabilities(&p); err != nil {
		return writeResult{}, err
	}
	return a.applyChange(r, aclChange{prepare: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		before, err := acl.PolicyNamed(sn, p.Name)
		if err != nil {
			return nil, err
		}
		p.CreateIndex = 0
		if before != nil {
			p.CreateIndex = before.CreateIndex
		}
		swap, err := acl.PutPolicy(sn, &p)
		return []state.MetaSwap{swap}, err
	}})
}

// checkNewCapabilities refuses a policy with a capability that a server does not know yet, because that
// server could not read any of the policy.
func (h *apiHandler) checkNewCapabilities(p *cluster.ACLPolicy) error {
	for capability, kind := range map[api.Capability]state.Kind{api.DeleteServiceRegistration: state.KindDeregisterService, api.ManageProjects: state.KindFields05} {
		if err := h.storage.checkServersSupport(kind); err != nil && strings.Contains(p.Rules, string(capability)) {
			return cluster.Errorf(cluster.CodeOf(err), "write policy %q: all servers must know the capability %q: %w", p.Name, capability, err)
		}
	}
	return nil
}

// checkPolicy validates a policy's name, rules, description and job binding.
func checkPolicy(p *cluster.ACLPolicy) error {
	if err := acl.CheckName(p.Name); err != nil {
		return err
	}
	if _, err := acl.Parse(p.Rules); err != nil {
		return cluster.Errorf(cluster.CodeOf(err), "failed to parse rules: %w", err)
	}
	if len(p.Description) > maxDescription {
		return cluster.Errorf(cluster.CodeInvalid, "description longer than %d bytes", maxDescription)
	}
	if p.JobACL == nil {
		return nil
	}
	parts := [][2]string{{"namespace", p.JobACL.Namespace}, {"job ID", p.JobACL.JobID}, {"group", p.JobACL.Group}, {"task", p.JobACL.Task}}
	for i, part := range parts[1:] {
		if part[1] != "" && parts[i][1] == "" {
			return cluster.Errorf(cluster.CodeInvalid, "%s must be set to set %s", parts[i][0], part[0])
		}
	}
	return nil
}

func (a aclHandler) deletePolicy(r *request) (writeResult, error) {
	return a.applyChange(r, aclChange{prepare: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		p, err := acl.PolicyNamed(sn, r.arg)
		if err == nil && p == nil {
			err = cluster.Errorf(cluster.CodeNotFound, "ACL policy not found")
		}
		return []state.MetaSwap{acl.DropPolicy(sn, r.arg)}, err
	}})
}

func (r *request) callerHasRole(role *cluster.ACLRole) bool {
	return r.token != nil && slices.ContainsFunc(r.token.Roles, func(link cluster.ACLRoleLink) bool { return link.ID == role.ID })
}

func listRoles(r *request, sn *state.Snapshot) (readResult, error) {
	found, err := collectMatching(acl.Roles(sn), func(role *cluster.ACLRole) bool {
		return r.matchesPrefix(role.ID) && (r.canManageACL() || r.callerHasRole(role))
	})
	return readResult{[]state.Key{acl.Changed()}, func(api.Meta) (any, error) {
		return lister[cluster.ACLRole, *cluster.ACLRole]{
			cursor: func(role *cluster.ACLRole) cursor { return cursor{id: role.ID} },
			view:   func(role *cluster.ACLRole) *cluster.ACLRole { return role },
			sorted: true,
		}.list(r, slices.Values(found))
	}}, err
}

func readRole(r *request, sn *state.Snapshot, find func(*state.Snapshot, string) (*cluster.ACLRole, error)) (readResult, error) {
	role, err := find(sn, r.arg)
	if role == nil || !r.canManageACL() && !r.callerHasRole(role) {
		return notFoundOrHidden(r, "ACL role")
	}
	return staticResult(role, acl.Changed()), err
}

// writeRole creates a role, or replaces the role that the path names.
func (a aclHandler) writeRole(r *request) (writeResult, error) {
	var role cluster.ACLRole
	if err := r.decode("role", &role); err != nil {
		return writeResult{}, err
	}
	if role.ID != "" && role.ID != r.arg {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "write role %.128q: the path has %.36q: omit the ID for a new role, or use the same ID to update one", role.Name, r.arg)
	}
	if err := acl.CheckName(role.Name); err != nil {
		return writeResult{}, err
	}
	if len(role.Description) > maxDescription {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "description longer than %d bytes", maxDescription)
	}
	if len(role.Policies) == 0 {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "at least one policy should be specified")
	}
	r.auditObject("", role.Name)
	return a.applyChange(r, aclChange{
		prepare: func(sn *state.Snapshot) ([]state.MetaSwap, error) { return roleSwaps(sn, r.arg, role) },
		respond: func(sn *state.Snapshot) (any, error) { return acl.RoleNamed(sn, role.Name) },
	})
}

// roleSwaps returns the swaps that replace the role with the given ID, or create a role if id is
// "".
func roleSwaps(sn *state.Snapshot, id string, role cluster.ACLRole) ([]state.MetaSwap, error) {
	for _, link := range role.Policies {
		if p, err := acl.PolicyNamed(sn, link.Name); err != nil || p == nil {
			return nil, cmp.Or(err, cluster.Errorf(cluster.CodeInvalid, "cannot find policy %.128s", link.Name))
		}
	}
	role.ID, role.CreateIndex = cluster.IDFrom(randomSeed(), 0).String(), 0
	if id != "" {
		before, err := acl.Role(sn, id)
		if err != nil || before == nil {
			return nil, cmp.Or(err, cluster.Errorf(cluster.CodeNotFound, "ACL role not found"))
		}
		role.ID, role.CreateIndex = before.ID, before.CreateIndex
	}
	if other, err := acl.RoleNamed(sn, role.Name); err != nil || other != nil && other.ID != role.ID {
		return nil, cmp.Or(err, cluster.Errorf(cluster.CodeInvalid, "role with name %s already exists", role.Name))
	}
	return acl.PutRole(sn, &role)
}

func (a aclHandler) deleteRole(r *request) (writeResult, error) {
	return a.applyChange(r, aclChange{prepare: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		role, err := acl.Role(sn, r.arg)
		if err != nil || role == nil {
			return nil, cmp.Or(err, cluster.Errorf(cluster.CodeNotFound, "ACL role not found"))
		}
		r.auditNamedObject(role.Name, r.arg)
		return acl.DropRole(sn, role), nil
	}})
}
