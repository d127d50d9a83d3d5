package api

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The ACL routes. Writes require ManageAccess; every caller may read its own token, policies and
// roles.
var (
	ACLBootstrap     = Route{Method: "PUT", Path: "/v1/acl/bootstrap", Needs: ManageAccess, Kind: Write, Global: true}
	ACLPoliciesList  = Route{Method: "GET", Path: "/v1/acl/policies", Needs: NeedsNothing, Global: true} // without ManageAccess, only the caller's
	ACLPolicySelf    = Route{Method: "GET", Path: "/v1/acl/policy/self", Needs: NeedsNothing, Global: true}
	ACLPolicyRead    = Route{Method: "GET", Path: "/v1/acl/policy/{policy}", Needs: NeedsNothing, Global: true} // likewise
	ACLPolicyWrite   = Route{Method: "PUT", Path: "/v1/acl/policy/{policy}", Needs: ManageAccess, Kind: Write, Global: true}
	ACLPolicyDelete  = Route{Method: "DELETE", Path: "/v1/acl/policy/{policy}", Needs: ManageAccess, Kind: Write, Global: true}
	ACLTokensList    = Route{Method: "GET", Path: "/v1/acl/tokens", Needs: ManageAccess, Global: true}
	ACLTokenSelf     = Route{Method: "GET", Path: "/v1/acl/token/self", Needs: NeedsNothing, Global: true}
	ACLTokenCreate   = Route{Method: "PUT", Path: "/v1/acl/token", Needs: ManageAccess, Kind: Write, Global: true}
	ACLTokenRead     = Route{Method: "GET", Path: "/v1/acl/token/{token}", Needs: ManageAccess, Global: true}
	ACLTokenWrite    = Route{Method: "PUT", Path: "/v1/acl/token/{token}", Needs: ManageAccess, Kind: Write, Global: true}
	ACLTokenDelete   = Route{Method: "DELETE", Path: "/v1/acl/token/{token}", Needs: ManageAccess, Kind: Write, Global: true}
	ACLOneTimeCreate = Route{Method: "PUT", Path: "/v1/acl/token/onetime", Needs: NeedsNothing, Kind: Write, Global: true} // for the caller's own token
	ACLOneTimeTrade  = Route{Method: "PUT", Path: "/v1/acl/token/onetime/exchange", Needs: NeedsNothing, Kind: Write, Global: true}
	ACLRolesList     = Route{Method: "GET", Path: "/v1/acl/roles", Needs: NeedsNothing, Global: true} // without ManageAccess, only the caller's
	ACLRoleCreate    = Route{Method: "PUT", Path: "/v1/acl/role", Needs: ManageAccess, Kind: Write, Global: true}
	ACLRoleRead      = Route{Method: "GET", Path: "/v1/acl/role/{role}", Needs: NeedsNothing, Global: true}
	ACLRoleByName    = Route{Method: "GET", Path: "/v1/acl/role/name/{role}", Needs: NeedsNothing, Global: true}
	ACLRoleWrite     = Route{Method: "PUT", Path: "/v1/acl/role/{role}", Needs: ManageAccess, Kind: Write, Global: true}
	ACLRoleDelete    = Route{Method: "DELETE", Path: "/v1/acl/role/{role}", Needs: ManageAccess, Kind: Write, Global: true}
)

func aclRoutes() []Route {
	return []Route{ACLBootstrap, ACLPoliciesList, ACLPolicySelf, ACLPolicyRead, ACLPolicyWrite, ACLPolicyDelete,
		ACLTokensList, ACLTokenSelf, ACLTokenCreate, ACLTokenRead, ACLTokenWrite, ACLTokenDelete, ACLOneTimeCreate, ACLOneTimeTrade,
		ACLRolesList, ACLRoleCreate, ACLRoleRead, ACLRoleByName, ACLRoleWrite, ACLRoleDelete}
}

// BootstrapRequest creates the first management token, optionally with a given secret.
type BootstrapRequest struct{ BootstrapSecret string }

// OneTimeToken can be exchanged once for its creator's ACL token.
type OneTimeToken struct {
	OneTimeSecretID string
	AccessorID      string
	ExpiresAt       time.Time
	CreateIndex     uint64
	ModifyIndex     uint64
}

// OneTimeAnswer is the response of ACLOneTimeCreate.
type OneTimeAnswer struct{ OneTimeToken OneTimeToken }

// TradeRequest exchanges a one-time token for an ACL token.
type TradeRequest struct{ OneTimeSecretID string }

// TradeAnswer is the ACL token for a one-time token, with its secret.
type TradeAnswer struct{ Token *cluster.ACLToken }

// BootstrapAccess creates the first management token. secret is a UUID, or "" to generate one.
func (c *Client) BootstrapAccess(ctx context.Context, secret string) (*cluster.ACLToken, error) {
	return put[cluster.ACLToken](ctx, c, ACLBootstrap.Path, Query{}, BootstrapRequest{secret})
}

// Policies lists the policies that the caller may see, without their rules.
func (c *Client) Policies(ctx context.Context, q Query) ([]*cluster.ACLPolicy, Meta, error) {
	return read[[]*cluster.ACLPolicy](ctx, c, ACLPoliciesList.Path, q)
}

// OwnPolicies lists the caller's policies, without their rules.
func (c *Client) OwnPolicies(ctx context.Context, q Query) ([]*cluster.ACLPolicy, Meta, error) {
	return read[[]*cluster.ACLPolicy](ctx, c, ACLPolicySelf.Path, q)
}

// Policy reads a policy by name.
func (c *Client) Policy(ctx context.Context, name string, q Query) (*cluster.ACLPolicy, Meta, error) {
	return read[*cluster.ACLPolicy](ctx, c, ACLPolicyRead.URL(name), q)
}

// WritePolicy creates or replaces a policy.
func (c *Client) WritePolicy(ctx context.Context, p *cluster.ACLPolicy) error {
	return c.write(ctx, ACLPolicyWrite.URL(p.Name), Query{}, p)
}

// DeletePolicy deletes a policy. Its tokens lose its permissions.
func (c *Client) DeletePolicy(ctx context.Context, name string) error {
	return c.remove(ctx, ACLPolicyDelete.URL(name), Query{})
}

// Tokens lists tokens without their secrets.
func (c *Client) Tokens(ctx context.Context, q Query) ([]*cluster.ACLToken, Meta, error) {
	return read[[]*cluster.ACLToken](ctx, c, ACLTokensList.Path, q)
}

// Token reads a token by its accessor ID, with its secret; "self" is the caller's own.
func (c *Client) Token(ctx context.Context, accessor string, q Query) (*cluster.ACLToken, Meta, error) {
	return read[*cluster.ACLToken](ctx, c, ACLTokenRead.URL(accessor), q)
}

// CreateToken creates a token and returns it with its secret.
func (c *Client) CreateToken(ctx context.Context, t *cluster.ACLToken) (*cluster.ACLToken, error) {
	return put[cluster.ACLToken](ctx, c, ACLTokenCreate.Path, Query{}, t)
}

// WriteToken updates a token's name and permissions.
func (c *Client) WriteToken(ctx context.Context, t *cluster.ACLToken) (*cluster.ACLToken, error) {
	return put[cluster.ACLToken](ctx, c, ACLTokenWrite.URL(t.AccessorID), Query{}, t)
}

// DeleteToken revokes a token, effective from the next request.
func (c *Client) DeleteToken(ctx context.Context, accessor string) error {
	return c.remove(ctx, ACLTokenDelete.URL(accessor), Query{})
}

// Roles lists the roles that the caller may see.
func (c *Client) Roles(ctx context.Context, q Query) ([]*cluster.ACLRole, Meta, error) {
	return read[[]*cluster.ACLRole](ctx, c, ACLRolesList.Path, q)
}

// Role reads a role by its ID.
func (c *Client) Role(ctx context.Context, id string, q Query) (*cluster.ACLRole, Meta, error) {
	return read[*cluster.ACLRole](ctx, c, ACLRoleRead.URL(id), q)
}

// RoleNamed reads a role by its name.
func (c *Client) RoleNamed(ctx context.Context, name string, q Query) (*cluster.ACLRole, Meta, error) {
	return read[*cluster.ACLRole](ctx, c, ACLRoleByName.URL(name), q)
}

// WriteRole updates a role, or creates it if it has no ID.
func (c *Client) WriteRole(ctx context.Context, r *cluster.ACLRole) (*cluster.ACLRole, error) {
	path := ACLRoleCreate.Path
	if r.ID != "" {
		path = ACLRoleWrite.URL(r.ID)
	}
	return put[cluster.ACLRole](ctx, c, path, Query{}, r)
}

// DeleteRole deletes a role. Its tokens lose its permissions.
func (c *Client) DeleteRole(ctx context.Context, id string) error {
	return c.remove(ctx, ACLRoleDelete.URL(id), Query{})
}

// MakeOneTime creates a token that can be exchanged once, within ten minutes, for the caller's
// token.
func (c *Client) MakeOneTime(ctx context.Context) (*OneTimeToken, error) {
	response, err := put[OneTimeAnswer](ctx, c, ACLOneTimeCreate.Path, Query{}, nil)
	return &response.OneTimeToken, err
}

// ExchangeOneTimeToken exchanges a one-time secret for the ACL token.
func (c *Client) ExchangeOneTimeToken(ctx context.Context, secret string) (*cluster.ACLToken, error) {
	response, err := put[TradeAnswer](ctx, c, ACLOneTimeTrade.Path, Query{}, TradeRequest{secret})
	return response.Token, err
}
