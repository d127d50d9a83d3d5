// This file keeps a host name with its project, and implements its handover.

package web

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/routes"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) ingressHostEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.IngressRoutesCheck: {write: h.checkRoutes, unaudited: true, run: aboutNamespace},
		api.IngressHandover:    {write: h.handOverHost, audit: "hand over host name"},
	}
}

func (h *handlerBase) declaredRoutes(sn *state.Snapshot) ([]routes.Declaration, error) {
	return h.routeReader.Read(sn, h.variables.keys.Open)
}

// checkDeclaredRoutesSupported returns nil if any server would keep the declared routes as leader.
func (h *apiHandler) checkDeclaredRoutesSupported() error {
	if c, gated := h.Core.(interface{ CheckSupported(state.Kind) error }); gated {
		return c.CheckSupported(state.KindDeclaredRoutes)
	}
	return nil
}

// refusedRoutes returns those of the wanted routes whose host and path belong to another project.
func (h *apiHandler) refusedRoutes(r *request, sn *state.Snapshot, wanted []routes.Declaration) (refused []api.RefusedRoute, _ error) {
	if len(wanted) == 0 {
		return nil, nil
	}
	declared, err := h.declaredRoutes(sn)
	if err != nil {
		return nil, err
	}
	handovers, err := routes.Handovers(sn, h.Core.Time())
	for _, c := range routes.Conflicts(declared, routes.WithDefaultDomain(sn, wanted), handovers) {
		refused = append(refused, api.RefusedRoute{Source: c.Wanted.Source, Reason: describeConflict(r, c)})
	}
	return refused, err
}

func describeConflict(r *request, c routes.Conflict) string {
	owner, command := fmt.Sprintf("project %q", c.Owner.Name), "cluster ingress handover"
	switch {
	case c.Owner.Namespace == c.Wanted.Namespace:
	case r.run == nil && r.authorizer.May(api.ReadJob, acl.Resource{Namespace: c.Owner.Namespace}):
		owner += fmt.Sprintf(" in namespace %q", c.Owner.Namespace)
	default:
		owner = "a project in another namespace"
	}
	if c.ShadowPriority > 0 {
		return fmt.Sprintf("the route %s overlaps one of %s, and the Kubernetes route would get all requests of the narrower Compose route: "+
			"use another host name, or give the Compose router a priority above %d", c.Claim.Match, owner, c.ShadowPriority)
	}
	if c.Wanted.Namespace != cluster.DefaultNamespace {
		command += " -namespace " + cluster.ShellWord(c.Wanted.Namespace)
	}
	return fmt.Sprintf("the route %s belongs to %s: use another host name, remove it from that project, or hand it over with `%s %s %s`",
		c.Claim.Match, owner, command, cluster.ShellWord(c.Claim.Host), cluster.ShellWord(c.Wanted.Project))
}

// admitRoutes rejects routes whose host and path belong to another project.
func (h *apiHandler) admitRoutes(r *request, sn *state.Snapshot, wanted []routes.Declaration) error {
	refused, err := h.refusedRoutes(r, sn, wanted)
	if err != nil || len(refused) == 0 {
		return err
	}
	return cluster.Errorf(cluster.CodeRejected, "%s", refused[0].Reason)
}

// routesOfVariable returns the routes that the requested variable declares with the items, which can be
// nil. A route takes requests from others, so it needs the same permission as one in a job.
func (h *apiHandler) routesOfVariable(r *request, sn *state.Snapshot, items map[string]string) ([]routes.Declaration, error) {
	if items == nil {
		return nil, nil
	}
	wanted, err := routes.OfVariable(sn, h.variables.keys.Open, &cluster.Variable{Namespace: r.namespace, Path: r.variablePath(), Items: items})
	if len(wanted) > 0 && !r.authorizer.Some(api.SubmitJob, r.namespace) {
		return nil, cluster.Errorf(cluster.CodeForbidden, "Permission denied: variable %s declares ingress routes, which requires the capability %s", r.variablePath(), api.SubmitJob)
	}
	return wanted, err
}

func (h *apiHandler) checkRoutes(r *request) (writeResult, error) {
	var wanted []api.DeclaredRoute
	if err := r.decodeUpTo(maxRegistration, "routes", &wanted); err != nil {
		return writeResult{}, err
	}
	sn := h.Core.Snapshot()
	refused, err := h.refusedRoutes(r, sn, routes.OfObjects(r.namespace, wanted))
	return writeResult{orEmpty(refused), sn.Index()}, err
}

func (h *apiHandler) handOverHost(r *request) (writeResult, error) {
	const maxName = 253
	var req api.HandoverRequest
	if err := r.decode("handover", &req); err != nil {
		return writeResult{}, err
	}
	if req.Host == "" || strings.Contains(req.Host, "/") || req.Project == "" || max(len(req.Host), len(req.Project)) > maxName || r.namespace == cluster.AllNamespaces {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "hand over host name: specify a host name without a scheme or path, a project and a single namespace")
	}
	now := h.Core.Time()
	handover := api.Handover{Host: strings.ToLower(strings.TrimSuffix(req.Host, ".")), To: api.ProjectName{Namespace: r.namespace, Name: req.Project},
		Expires: now.Add(routes.HandoverTTL)}
	r.auditObject(r.namespace, handover.Host+" to project "+req.Project)
	if err := h.checkDeclaredRoutesSupported(); err != nil {
		return writeResult{}, cluster.Errorf(cluster.CodeOf(err), "hand over %q: %w", handover.Host, err)
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		declared, err := h.declaredRoutes(sn)
		if err != nil {
			return writeResult{}, err
		}
		owners := routes.Owners(declared, handover.Host)
		if len(owners) == 0 {
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "hand over %q: no project has this host name, so any project can claim it: `cluster ingress status` lists the routes", handover.Host)
		}
		if slices.ContainsFunc(owners, func(p api.ProjectName) bool {
			return !r.authorizer.May(api.SubmitJob, acl.Resource{Namespace: p.Namespace})
		}) {
			return writeResult{}, cluster.Errorf(cluster.CodeForbidden, "Permission denied: handing over %q requires the capability %s in the namespace of each project that has it", handover.Host, api.SubmitJob)
		}
		handover.From = slices.DeleteFunc(owners, func(p api.ProjectName) bool { return p == handover.To })
		swap, err := routes.PutHandover(sn, handover, now)
		if err != nil {
			return writeResult{}, err
		}
		result, err := h.applySwap(r, swap)
		return writeResult{handover, result.Index}, err
	})
}
