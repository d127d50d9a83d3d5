package api

import "context"

// The routes of whether callers without a token are judged by who they are, and of what a caller may.
var (
	AccessRead  = Route{Method: "GET", Path: "/v1/operator/access", Needs: ReadAgent, Global: true}
	AccessWrite = Route{Method: "PUT", Path: "/v1/operator/access", Needs: ManageAccess, Kind: Write, Global: true}
	// AccessMay answers whether the caller may do what needs the capability: a Verdict. It is about the node through which he asks, and about ?namespace (default),
	// ?job (any) and ?variable, a path; without that, what is about variables is asked of any.
	AccessMay = Route{Method: "GET", Path: "/v1/operator/access/may/{capability}", Needs: NeedsNothing, Kind: Local, Global: true}
)

func enforcementRoutes() []Route { return []Route{AccessRead, AccessWrite, AccessMay} }

// Access is whether a cluster is closed.
type Access struct {
	Closed bool // else everybody on a machine with an agent may do most things
}

// Verdict is whether somebody may do something.
type Verdict struct {
	Refusal string // why not, "" if he may
}

// Access is whether the cluster is closed.
func (c *Client) Access(ctx context.Context) (*Access, error) {
	out, _, err := read[*Access](ctx, c, AccessRead.Path, Query{})
	return out, err
}

// May says whether the caller may do what needs the capability, in a namespace and to a job of it, if one is named.
func (c *Client) May(ctx context.Context, needs Capability, namespace, job string) (bool, error) {
	out, _, err := read[Verdict](ctx, c, AccessMay.URL(string(needs)), Query{Namespace: namespace}.with("job", job))
	return err == nil && out.Refusal == "", err
}

// MayVariable says whether the caller may do what needs the capability to the variable at the path, or to any of the namespace if that is "".
func (c *Client) MayVariable(ctx context.Context, needs Capability, namespace, path string) (bool, error) {
	out, _, err := read[Verdict](ctx, c, AccessMay.URL(string(needs)), Query{Namespace: namespace}.with("variable", path))
	return err == nil && out.Refusal == "", err
}

// SetAccess closes the cluster, or opens it to everybody on its machines.
func (c *Client) SetAccess(ctx context.Context, access Access) error {
	_, err := c.Put(ctx, AccessWrite.Path, Query{}, access, nil)
	return err
}
