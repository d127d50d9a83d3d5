// This file lists the routes that objects declare, whether or not they have a backend.

package kube

import (
	"slices"

	"github.com/cluster/cluster/internal/project"
)

// RouteKinds returns the kinds that declare routes.
func RouteKinds() []Kind { return []Kind{Ingress, HTTPRoute, IngressRoute} }

// DeclaredRoute is one route of an object.
type DeclaredRoute struct {
	Object *Object
	Tags   []string // of a router that redirects or denies all requests
	// ExplicitPriority means that the object sets the priority, which otherwise follows from the rule.
	ExplicitPriority bool
}

// DeclaredRoutes returns the routes of a namespace's sorted objects. Only those of RouteKinds matter.
// The routers have the same names and rules as in the jobs of their backends.
func DeclaredRoutes(namespace string, objects []*Object) (all []DeclaredRoute) {
	objects = slices.DeleteFunc(slices.Clone(objects), func(o *Object) bool { return !slices.Contains(RouteKinds(), o.Kind) })
	t := (&Source{Namespace: namespace, Objects: objects}).newTranslator(project.Record{})
	t.readRoutes()
	for _, r := range t.unserved { // all, because there is no Service
		if !r.redirectOnly {
			all = append(all, DeclaredRoute{r.object, r.tags(false), r.explicitPriority})
		}
	}
	return all
}
