// This file has the routes for the host names that projects own.

package api

import (
	"context"
	"time"
)

var (
	// IngressRoutesCheck takes a list of DeclaredRoute, and returns a RefusedRoute for each whose host and
	// path belong to another project. It changes nothing.
	IngressRoutesCheck = Route{Method: "PUT", Path: "/v1/ingress/routes/check", Needs: SubmitJob, Kind: Write}
	// IngressHandover lets a project claim a host name that others have. The caller must also be allowed
	// to submit jobs in their namespaces.
	IngressHandover = Route{Method: "PUT", Path: "/v1/ingress/handover", Needs: SubmitJob, Kind: Write}
)

func ingressHostRoutes() []Route { return []Route{IngressRoutesCheck, IngressHandover} }

// DeclaredRoute has ingress routers that a project declares, whether or not they have a backend.
type DeclaredRoute struct {
	Project string
	Source  string // a job's ID, or a Kubernetes object as KIND/NAME
	Service string
	Tags    []string
	// DerivedPriority means that the priority in the tags follows from the rule: no user has chosen it.
	DerivedPriority bool `json:",omitempty"`
}

// RefusedRoute says why a DeclaredRoute cannot be deployed, and what to do.
type RefusedRoute struct{ Source, Reason string }

// ProjectName identifies a project.
type ProjectName struct{ Namespace, Name string }

// HandoverRequest is the body of IngressHandover. The project is in the request's namespace, and need not exist.
type HandoverRequest struct{ Host, Project string }

// Handover is the permission for a project to claim a host name.
type Handover struct {
	Host    string
	From    []ProjectName // the other projects that have the name
	To      ProjectName
	Expires time.Time // claims that were made until then stay
}

// CheckRoutes returns those of a namespace's routes that the servers would refuse.
func (c *Client) CheckRoutes(ctx context.Context, routes []DeclaredRoute, q Query) (refused []RefusedRoute, err error) {
	_, err = c.Put(ctx, IngressRoutesCheck.Path, q, routes, &refused)
	return refused, err
}

// HandOverHost replaces any earlier handover of the host name.
func (c *Client) HandOverHost(ctx context.Context, r HandoverRequest, q Query) (out Handover, err error) {
	_, err = c.Put(ctx, IngressHandover.Path, q, r, &out)
	return out, err
}
