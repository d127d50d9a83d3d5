package api

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes of access control. Who may what is said by those who look after the cluster; everybody may ask what is his.
var (
	ACLBootstrap     = Route{Method: "PUT", Path: "/v1/acl/bootstrap", Needs: ManageAccess, Kind: Write, Global: true}
	ACLPoliciesList  = Route{Method: "GET", Path: "/v1/acl/policies", Needs: NeedsNothing, Global: true} // shows those of the caller to who does not manage access
	ACLPolicySelf    = Route{Method: "GET", Path: "/v1/acl/policy/self", Needs: NeedsNothing, Global: true}
	ACLPolicyRead    = Route{Method: "GET", Path: "/v1/acl/policy/{policy}", Needs: NeedsNothing, Global: true} // as the list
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
	ACLRolesList     = Route{Method: "GET", Path: "/v1/acl/roles", Needs: NeedsNothing, Global: true} // as policies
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

// BootstrapRequest makes the first management token, with a secret of the caller's own if he gives one.
type BootstrapRequest struct{ BootstrapSecret string }

// OneTimeToken stands for the token of who made it, once.
type OneTimeToken struct {
	OneTimeSecretID string
	AccessorID      string
	ExpiresAt       time.Time
	CreateIndex     uint64
	ModifyIndex     uint64
}

// OneTimeAnswer has a token that was made for one use.
type OneTimeAnswer struct{ OneTimeToken OneTimeToken }

// TradeRequest asks for the token that a one-time token stands for.
type TradeRequest struct{ OneTimeSecretID string }

// TradeAnswer is that token, with its secret.
type TradeAnswer struct{ Token *cluster.ACLToken }

// BootstrapAccess makes the first management token; secret is "" or a UUID of the caller's own.
func (c *Client) BootstrapAccess(ctx context.Context, secret string) (*cluster.ACLToken, error) {
	return put[cluster.ACLToken](ctx, c, ACLBootstrap.Path, BootstrapRequest{secret})
}

// Policies lists the policies that the caller may see, without their rules.
func (c *Client) Policies(ctx context.Context, q Query) ([]*cluster.ACLPolicy, Meta, error) {
	return read[[]*cluster.ACLPolicy](ctx, c, ACLPoliciesList.Path, q)
}

// OwnPolicies lists those that the caller has, without their rules.
func (c *Client) OwnPolicies(ctx context.Context, q Query) ([]*cluster.ACLPolicy, Meta, error) {
	return read[[]*cluster.ACLPolicy](ctx, c, ACLPolicySelf.Path, q)
}

// Policy reads the policy of that name.
func (c *Client) Policy(ctx context.Context, name string, q Query) (*cluster.ACLPolicy, Meta, error) {
	return read[*cluster.ACLPolicy](ctx, c, ACLPolicyRead.URL(name), q)
}

// WritePolicy stores a policy in place of the one of its name, if there is any.
func (c *Client) WritePolicy(ctx context.Context, p *cluster.ACLPolicy) error {
	_, err := c.Put(ctx, ACLPolicyWrite.URL(p.Name), Query{}, p, nil)
	return err
}

// DeletePolicy forgets a policy: who has it loses what it gave.
func (c *Client) DeletePolicy(ctx context.Context, name string) error {
	_, err := c.Delete(ctx, ACLPolicyDelete.URL(name), Query{}, nil)
	return err
}

// Tokens lists tokens without their secrets.
func (c *Client) Tokens(ctx context.Context, q Query) ([]*cluster.ACLToken, Meta, error) {
	return read[[]*cluster.ACLToken](ctx, c, ACLTokensList.Path, q)
}

// Token reads a token by its accessor ID, with its secret; "self" is the caller's own.
func (c *Client) Token(ctx context.Context, accessor string, q Query) (*cluster.ACLToken, Meta, error) {
	return read[*cluster.ACLToken](ctx, c, ACLTokenRead.URL(accessor), q)
}

// CreateToken makes a token, which comes back with its secret.
func (c *Client) CreateToken(ctx context.Context, t *cluster.ACLToken) (*cluster.ACLToken, error) {
	return put[cluster.ACLToken](ctx, c, ACLTokenCreate.Path, t)
}

// WriteToken replaces what a token may and is called.
func (c *Client) WriteToken(ctx context.Context, t *cluster.ACLToken) (*cluster.ACLToken, error) {
	return put[cluster.ACLToken](ctx, c, ACLTokenWrite.URL(t.AccessorID), t)
}

// DeleteToken forgets a token: the next request with it is refused.
func (c *Client) DeleteToken(ctx context.Context, accessor string) error {
	_, err := c.Delete(ctx, ACLTokenDelete.URL(accessor), Query{}, nil)
	return err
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

// WriteRole stores a role: a new one if it has no ID.
func (c *Client) WriteRole(ctx context.Context, r *cluster.ACLRole) (*cluster.ACLRole, error) {
	path := ACLRoleCreate.Path
	if r.ID != "" {
		path = ACLRoleWrite.URL(r.ID)
	}
	return put[cluster.ACLRole](ctx, c, path, r)
}

// DeleteRole forgets a role: tokens that have it lose what it gave.
func (c *Client) DeleteRole(ctx context.Context, id string) error {
	_, err := c.Delete(ctx, ACLRoleDelete.URL(id), Query{}, nil)
	return err
}

// put writes and reads what came of it.
func put[T any](ctx context.Context, c *Client, path string, in any) (*T, error) {
	out := new(T)
	_, err := c.Put(ctx, path, Query{}, in, out)
	return out, err
}

// MakeOneTime makes a token that can be traded once, within ten minutes, for the caller's own.
func (c *Client) MakeOneTime(ctx context.Context) (*OneTimeToken, error) {
	response, err := put[OneTimeAnswer](ctx, c, ACLOneTimeCreate.Path, nil)
	return &response.OneTimeToken, err
}

// TradeOneTime is the token that the one with that secret stands for.
func (c *Client) TradeOneTime(ctx context.Context, secret string) (*cluster.ACLToken, error) {
	response, err := put[TradeAnswer](ctx, c, ACLOneTimeTrade.Path, TradeRequest{secret})
	return response.Token, err
}
