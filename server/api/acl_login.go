package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes for login with an identity provider, and for its auth methods and binding rules.
var (
	ACLMethodsList  = Route{Method: "GET", Path: "/v1/acl/auth-methods", Needs: NeedsNothing, Global: true} // needed before login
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

// SignsIn reports whether the route is part of login. Such routes ignore the request's token.
func (r Route) SignsIn() bool {
	return r == ACLMethodsList || r == ACLLogin || r == ACLAuthURL || r == ACLCompleteAuth
}

// AuthMethodStub is the public part of an auth method.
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

// LoginRequest exchanges a provider's JWT for an ACL token. Here and in the OIDC requests, an empty
// method name selects the default method of the type.
type LoginRequest struct {
	AuthMethodName string
	LoginToken     string
}

// AuthURLRequest starts an OIDC login.
type AuthURLRequest struct {
	AuthMethodName string
	RedirectURI    string // where the provider redirects the user
	ClientNonce    string // random; also required to complete the login
}

// AuthURLResponse has the provider's login URL.
type AuthURLResponse struct{ AuthURL string }

// CompleteAuthRequest has the parameters of the provider's redirect.
type CompleteAuthRequest struct {
	AuthMethodName string
	ClientNonce    string
	State          string
	Code           string
	Iss            string
	RedirectURI    string
}

// AuthMethods lists the auth methods.
func (c *Client) AuthMethods(ctx context.Context, q Query) ([]AuthMethodStub, Meta, error) {
	return read[[]AuthMethodStub](ctx, c, ACLMethodsList.Path, q)
}

// AuthMethod reads an auth method, without its secrets.
func (c *Client) AuthMethod(ctx context.Context, name string, q Query) (*cluster.ACLAuthMethod, Meta, error) {
	return read[*cluster.ACLAuthMethod](ctx, c, ACLMethodRead.URL(name), q)
}

// WriteAuthMethod creates or replaces an auth method.
func (c *Client) WriteAuthMethod(ctx context.Context, m *cluster.ACLAuthMethod) (*cluster.ACLAuthMethod, error) {
	return put[cluster.ACLAuthMethod](ctx, c, ACLMethodCreate.Path, Query{}, m)
}

// DeleteAuthMethod deletes an auth method and its binding rules. Tokens that it issued stay valid.
func (c *Client) DeleteAuthMethod(ctx context.Context, name string) error {
	return c.remove(ctx, ACLMethodDelete.URL(name), Query{})
}

// BindingRules lists binding rules.
func (c *Client) BindingRules(ctx context.Context, q Query) ([]BindingRuleStub, Meta, error) {
	return read[[]BindingRuleStub](ctx, c, ACLRulesList.Path, q)
}

// BindingRule reads a binding rule.
func (c *Client) BindingRule(ctx context.Context, id string, q Query) (*cluster.ACLBindingRule, Meta, error) {
	return read[*cluster.ACLBindingRule](ctx, c, ACLRuleRead.URL(id), q)
}

// WriteBindingRule updates a binding rule, or creates it if it has no ID.
func (c *Client) WriteBindingRule(ctx context.Context, r *cluster.ACLBindingRule) (*cluster.ACLBindingRule, error) {
	path := ACLRuleCreate.Path
	if r.ID != "" {
		path = ACLRuleWrite.URL(r.ID)
	}
	return put[cluster.ACLBindingRule](ctx, c, path, Query{}, r)
}

// DeleteBindingRule deletes a binding rule.
func (c *Client) DeleteBindingRule(ctx context.Context, id string) error {
	return c.remove(ctx, ACLRuleDelete.URL(id), Query{})
}

// Login exchanges a provider's JWT for an ACL token.
func (c *Client) Login(ctx context.Context, request LoginRequest) (*cluster.ACLToken, error) {
	return put[cluster.ACLToken](ctx, c, ACLLogin.Path, Query{}, request)
}

// AuthURL starts an OIDC login and returns the provider's URL.
func (c *Client) AuthURL(ctx context.Context, request AuthURLRequest) (*AuthURLResponse, error) {
	return put[AuthURLResponse](ctx, c, ACLAuthURL.Path, Query{}, request)
}

// CompleteAuth finishes an OIDC login and returns the ACL token.
func (c *Client) CompleteAuth(ctx context.Context, request CompleteAuthRequest) (*cluster.ACLToken, error) {
	return put[cluster.ACLToken](ctx, c, ACLCompleteAuth.Path, Query{}, request)
}
