// Package routes finds the ingress routes that projects declare, and decides who owns a host name.
//
// The routes have no store of their own, so they cannot disagree with what is deployed, whichever
// release deployed it. Those of a Compose service are in its job, stopped or not, or in the project's
// record while there is no job. Those of Kubernetes are in the stored objects.
package routes

import (
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/ingresssettings"
	"github.com/cluster/cluster/server/state"
)

// Declaration is a declared route with its namespace.
type Declaration struct {
	Namespace string
	api.DeclaredRoute
	IsObject bool // Source is a Kubernetes object

	domains []string // see WithDefaultDomain
}

// WithDefaultDomain returns the declarations with the names that the ingress's default domain gives to
// their routes without a host name.
func WithDefaultDomain(sn *state.Snapshot, declared []Declaration) []Declaration {
	domains, all := append(ingresssettings.DefaultDomains(sn), cluster.IngressDomain), slices.Clone(declared)
	for i := range all {
		all[i].domains = domains
	}
	return all
}

// Owner returns the project that declares the route.
func (d Declaration) Owner() api.ProjectName {
	return api.ProjectName{Namespace: d.Namespace, Name: d.Project}
}

// parse leaves the problems of the tags to the ingress.
func (d Declaration) parse() route.ServiceRoutes {
	parsed, _ := route.ParseTags(route.TaggedService{Origin: route.Origin{Namespace: d.Namespace, Job: d.Source, From: d.Service}, Tags: d.Tags, Domains: d.domains})
	return parsed
}

// claims yields the route's claims, each with the priority that a user has chosen, or 0.
func (d Declaration) claims(yield func(route.HostClaim, int) bool) {
	for claim, priority := range d.parse().HostClaims {
		if d.DerivedPriority {
			priority = 0
		}
		if !yield(claim, priority) {
			return
		}
	}
}

// OfJob returns the routes of a Compose service's job, or nil for another job.
func OfJob(job *cluster.Job) []Declaration {
	return ofServices(api.ProjectName{Namespace: job.Namespace, Name: job.Meta[project.MetaProject]}, job.ID, project.RoutesOf(job))
}

func ofServices(owner api.ProjectName, jobID string, services []project.ServiceRoutes) (all []Declaration) {
	for _, s := range services {
		all = append(all, Declaration{Namespace: owner.Namespace, DeclaredRoute: api.DeclaredRoute{Project: owner.Name, Source: jobID, Service: s.Service, Tags: s.Tags}})
	}
	return all
}

// OfObjects returns the routes of a namespace's Kubernetes objects as declarations.
func OfObjects(namespace string, routes []api.DeclaredRoute) (all []Declaration) {
	for _, r := range routes {
		all = append(all, Declaration{Namespace: namespace, DeclaredRoute: r, IsObject: true})
	}
	return all
}

// ofRecord returns the routes of those of a project's services that have no job.
func ofRecord(sn *state.Snapshot, owner api.ProjectName, record project.Record) (all []Declaration) {
	for _, id := range slices.Sorted(maps.Keys(record.Routes)) {
		if sn.Job(owner.Namespace, id) == nil {
			all = append(all, ofServices(owner, id, record.Routes[id])...)
		}
	}
	return all
}
