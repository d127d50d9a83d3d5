package api

import "context"

// The routes that set whether authentication is required, and that check a caller's permissions.
var (
	AccessRead  = Route{Method: "GET", Path: "/v1/operator/access", Needs: ReadAgent, Global: true}
	AccessWrite = Route{Method: "PUT", Path: "/v1/operator/access", Needs: ManageAccess, Kind: Write, Global: true}
	// AccessMay returns a [AuthzResult] on whether the caller has the capability. The resource is the
	// node that forwarded the request, ?namespace (default if empty), ?job (any if empty) and the
	// path ?variable. Without ?variable, a variable capability on any path is enough.
	AccessMay = Route{Method: "GET", Path: "/v1/operator/access/may/{capability}", Needs: NeedsNothing, Kind: Local, Global: true}
)

func enforcementRoutes() []Route { return []Route{AccessRead, AccessWrite, AccessMay} }

// Access is whether a cluster requires authentication.
type Access struct {
	Closed bool // required; otherwise local users on any node have most permissions
}

// AuthzResult is the result of a permission check.
type AuthzResult struct {
	Refusal string // the reason for a denial; "" if allowed
}

// Access returns whether the cluster requires authentication.
func (c *Client) Access(ctx context.Context) (*Access, error) {
	out, _, err := read[*Access](ctx, c, AccessRead.Path, Query{})
	return out, err
}

// May reports whether the caller has the capability in the namespace, for the job if one is named.
func (c *Client) May(ctx context.Context, needs Capability, namespace, job string) (bool, error) {
	out, _, err := read[AuthzResult](ctx, c, AccessMay.URL(string(needs)), Query{Namespace: namespace}.with("job", job))
	return err == nil && out.Refusal == "", err
}

// MayVariable reports whether the caller has the capability for the variable at path, or for any
// variable of the namespace if path is "".
func (c *Client) MayVariable(ctx context.Context, needs Capability, namespace, path string) (bool, error) {
	out, _, err := read[AuthzResult](ctx, c, AccessMay.URL(string(needs)), Query{Namespace: namespace}.with("variable", path))
	return err == nil && out.Refusal == "", err
}

// SetAccess sets whether the cluster requires authentication.
func (c *Client) SetAccess(ctx context.Context, access Access) error {
	return c.write(ctx, AccessWrite.Path, Query{}, access)
}
