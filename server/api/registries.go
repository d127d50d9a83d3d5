// This file defines the routes of registry logins: the credentials of a namespace for an image registry.

package api

import (
	"context"
	"encoding/base64"
	"net/http"
	"net/url"
	"strings"
)

// The routes of registry logins. Writes also need WriteVariable for the path registries/HOST.
var (
	RegistriesList = Route{Method: "GET", Path: "/v1/registries", Needs: SubmitJob}
	RegistryLogin  = Route{Method: "PUT", Path: "/v1/registry/{registry}", Needs: SubmitJob, Kind: Write}
	RegistryLogout = Route{Method: "DELETE", Path: "/v1/registry/{registry}", Needs: SubmitJob, Kind: Write}
	// SelfRegistryLogin returns RegistryCredentials, or null if the namespace has no login.
	SelfRegistryLogin = Route{Method: "GET", Path: "/v1/internal/node/{node}/registry-login", Needs: ActAsNode, Global: true}
	// NodeRegistryCheck takes a RegistryCheckRequest, and returns a RegistryCheck.
	NodeRegistryCheck = Route{Method: "PUT", Path: "/v1/client/registry-check", Needs: ActAsServer, Kind: OnNode, Global: true}
)

// RegistryCredentials authenticate to a registry. Only nodes can read them.
type RegistryCredentials struct{ Username, Password string }

// HeaderRegistryAuth has the credentials of a request to ImageResolve, encoded as in basic authentication.
const HeaderRegistryAuth = "X-Registry-Credentials"

// HeaderLoginRegistry is set if HeaderRegistryAuth has a namespace's login; see ImageCheckRequest.LoginRegistry.
const HeaderLoginRegistry = "X-Registry-Login"

// SetHeader sets HeaderRegistryAuth.
func (c RegistryCredentials) SetHeader(h http.Header) {
	h.Set(HeaderRegistryAuth, base64.StdEncoding.EncodeToString([]byte(c.Username+":"+c.Password)))
}

// RegistryCredentialsOf decodes HeaderRegistryAuth. It returns nil if that is missing or invalid.
func RegistryCredentialsOf(h http.Header) *RegistryCredentials {
	pair, err := base64.StdEncoding.DecodeString(h.Get(HeaderRegistryAuth))
	username, password, found := strings.Cut(string(pair), ":")
	if err != nil || !found {
		return nil
	}
	return &RegistryCredentials{username, password}
}

// RegistryListStub describes a login without its credentials.
type RegistryListStub struct {
	Namespace  string
	Registry   string // as in image names, such as docker.io or git.example.org:3000
	ModifyTime int64  // in unix nanoseconds
}

// RegistryLoginResponse is the result of RegistryLogin.
type RegistryLoginResponse struct {
	Registry string   // as in RegistryListStub
	OldNodes []string // the names of the nodes that cannot use the login until they are upgraded
}

// RegistryCheckRequest asks a node whether a registry accepts credentials.
type RegistryCheckRequest struct {
	Registry    string
	Credentials RegistryCredentials
}

// RegistryCheck is zero if the registry has accepted the credentials.
type RegistryCheck struct {
	Error   string `json:",omitempty"`
	Refused bool   `json:",omitempty"` // the registry has responded, so other nodes would fail too
}

// Registries lists the registry logins.
func (c *Client) Registries(ctx context.Context, q Query) ([]RegistryListStub, Meta, error) {
	return read[[]RegistryListStub](ctx, c, RegistriesList.Path, q)
}

// LogInToRegistry stores the credentials for the client's namespace, if the registry accepts them.
func (c *Client) LogInToRegistry(ctx context.Context, registry string, credentials RegistryCredentials) (*RegistryLoginResponse, error) {
	return put[RegistryLoginResponse](ctx, c, RegistryLogin.URL(registry), Query{}, credentials)
}

// LogOutOfRegistry deletes the credentials of the client's namespace.
func (c *Client) LogOutOfRegistry(ctx context.Context, registry string) error {
	return c.remove(ctx, RegistryLogout.URL(registry), Query{})
}

// RegistryLoginOf returns, to a node, the login of the image's namespace, or nil. Only a standby node
// has to name the job and the group.
func (c *Client) RegistryLoginOf(ctx context.Context, node, registry string, i ServiceImage) (*RegistryCredentials, error) {
	params := url.Values{"registry": {registry}, "of": {i.Namespace}, "job": {i.JobID}, "group": {i.Group}}
	out, _, err := read[*RegistryCredentials](ctx, c, SelfRegistryLogin.URL(node), Query{Params: params})
	return out, err
}
