package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes by which people and programs sign in with an identity provider, and those that say with which and what that gives.
var (
	ACLMethodsList  = Route{Method: "GET", Path: "/v1/acl/auth-methods", Needs: NeedsNothing, Global: true} // for who is about to sign in
	ACLMethodCreate = Route{Method: "PUT", Path: "/v1/acl/auth-method", Needs: ManageAccess, Kind: Write, Global: true}
	ACLMethodRead   = Route{Method: "GET", Path: "/v1/acl/auth-method/{method}", Needs: ManageAccess, Global: true}
	ACLMethodWrite  = Route{Method: "PUT", Path: "/v1/acl/auth-method/{method}", Needs: ManageAccess, Kind: Write, Global: true}
	ACLMethodDelete = Route{Method: "DELETE", Path: "/v1/acl/auth-method/{method}", Needs: ManageAccess, Kind: Write, Global: true}
	ACLRulesList    = Route{Method: "GET", Path: "/v1/acl/binding-rules", Needs: ManageAccess, Global: true}
	ACLRuleCreate   = Route{Method: "PUT", Path: "/v1/acl/binding-rule", Needs: ManageAccess, Kind: Write, Global: true}
	ACLRuleRead     = Route{Method: "GET", Path: "/v1/acl/binding-rule/{rule}", Needs: ManageAccess, Global: true}
	ACLRuleWrite    = Route{Method: "PUT", Path: "/v1/acl/binding-rule/{rule}", Needs: ManageAccess, Kind: Write, Global: true}
	ACLRuleDelete   = Route{Method: "DELETE", Path: "/v1/acl/binding-rule/{rule}", Needs: ManageAccess, Kind: Write, Global: true}
	ACLLogin        = Route{Method: "PUT", Path: "/v1/acl/login", Needs: NeedsNothing, Kind: Write, Global: true}
	ACLAuthURL      = Route{Method: "PUT", Path: "/v1/acl/oidc/auth-url", Needs: NeedsNothing, Kind: Write, Global: true}
	ACLCompleteAuth = Route{Method: "PUT", Path: "/v1/acl/oidc/complete-auth", Needs: NeedsNothing, Kind: Write, Global: true}
)

func loginRoutes() []Route {
	return []Route{ACLMethodsList, ACLMethodCreate, ACLMethodRead, ACLMethodWrite, ACLMethodDelete,
		ACLRulesList, ACLRuleCreate, ACLRuleRead, ACLRuleWrite, ACLRuleDelete, ACLLogin, ACLAuthURL, ACLCompleteAuth}
}

// SignsIn reports whether the route is for those who want a token: one that they have already means nothing there.
func (r Route) SignsIn() bool {
	return r == ACLMethodsList || r == ACLLogin || r == ACLAuthURL || r == ACLCompleteAuth
}

// AuthMethodStub is what everybody may know of an auth method.
type AuthMethodStub struct {
	Name        string
	Type        string
	Default     bool
	CreateIndex uint64
	ModifyIndex uint64
}

// BindingRuleStub is a binding rule in a list.
type BindingRuleStub struct {
	ID          string
	Description string
	AuthMethod  string
	CreateIndex uint64
	ModifyIndex uint64
}

// LoginRequest asks for a token of the cluster for one of a provider. Without a name the default method of its kind is meant, here and below.
type LoginRequest struct {
	AuthMethodName string
	LoginToken     string
}

// AuthURLRequest asks where a person signs in.
type AuthURLRequest struct {
	AuthMethodName string
	RedirectURI    string // where he is sent back to
	ClientNonce    string // drawn at random; the same completes it
}

// AuthURLResponse is that address.
type AuthURLResponse struct{ AuthURL string }

// CompleteAuthRequest has what the provider sent the person back with.
type CompleteAuthRequest struct {
	AuthMethodName string
	ClientNonce    string
	State          string
	Code           string
	Iss            string
	RedirectURI    string
}

// AuthMethods lists the ways to sign in.
func (c *Client) AuthMethods(ctx context.Context, q Query) ([]AuthMethodStub, Meta, error) {
	return read[[]AuthMethodStub](ctx, c, ACLMethodsList.Path, q)
}

// AuthMethod reads an auth method, without its secrets.
func (c *Client) AuthMethod(ctx context.Context, name string, q Query) (*cluster.ACLAuthMethod, Meta, error) {
	return read[*cluster.ACLAuthMethod](ctx, c, ACLMethodRead.URL(name), q)
}

// WriteAuthMethod stores an auth method in place of the one of its name, if there is any.
func (c *Client) WriteAuthMethod(ctx context.Context, m *cluster.ACLAuthMethod) (*cluster.ACLAuthMethod, error) {
	return put[cluster.ACLAuthMethod](ctx, c, ACLMethodCreate.Path, m)
}

// DeleteAuthMethod forgets an auth method and its binding rules. Tokens that it gave live on.
func (c *Client) DeleteAuthMethod(ctx context.Context, name string) error {
	_, err := c.Delete(ctx, ACLMethodDelete.URL(name), Query{}, nil)
	return err
}

// BindingRules lists binding rules.
func (c *Client) BindingRules(ctx context.Context, q Query) ([]BindingRuleStub, Meta, error) {
	return read[[]BindingRuleStub](ctx, c, ACLRulesList.Path, q)
}

// BindingRule reads a binding rule.
func (c *Client) BindingRule(ctx context.Context, id string, q Query) (*cluster.ACLBindingRule, Meta, error) {
	return read[*cluster.ACLBindingRule](ctx, c, ACLRuleRead.URL(id), q)
}

// WriteBindingRule stores a binding rule: a new one if it has no ID.
func (c *Client) WriteBindingRule(ctx context.Context, r *cluster.ACLBindingRule) (*cluster.ACLBindingRule, error) {
	path := ACLRuleCreate.Path
	if r.ID != "" {
		path = ACLRuleWrite.URL(r.ID)
	}
	return put[cluster.ACLBindingRule](ctx, c, path, r)
}

// DeleteBindingRule forgets a binding rule.
func (c *Client) DeleteBindingRule(ctx context.Context, id string) error {
	_, err := c.Delete(ctx, ACLRuleDelete.URL(id), Query{}, nil)
	return err
}

// Login trades a provider's token for one of the cluster.
func (c *Client) Login(ctx context.Context, request LoginRequest) (*cluster.ACLToken, error) {
	return put[cluster.ACLToken](ctx, c, ACLLogin.Path, request)
}

// AuthURL is where a person signs in.
func (c *Client) AuthURL(ctx context.Context, request AuthURLRequest) (*AuthURLResponse, error) {
	return put[AuthURLResponse](ctx, c, ACLAuthURL.Path, request)
}

// CompleteAuth is the token of a person who has signed in.
func (c *Client) CompleteAuth(ctx context.Context, request CompleteAuthRequest) (*cluster.ACLToken, error) {
	return put[cluster.ACLToken](ctx, c, ACLCompleteAuth.Path, request)
}
