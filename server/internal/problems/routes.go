// This file finds the host names that several projects claim.

package problems

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/routes"
)

// findRouteOverlaps adds a problem for each project in an overlap. It names only the others in the same
// namespace, because its readers may not see the rest.
func (f *finder) findRouteOverlaps() {
	if f.RoutesError != nil {
		f.add("", api.Problem{Code: api.ProblemRoutesUnreadable, Severity: api.SeverityWarning, Title: "The routes of projects cannot be read",
			Detail: f.RoutesError.Error(), Remedy: "Fix the cause. Until then, ingress nodes keep their last list, and new routes are refused"})
	}
	for _, overlap := range routes.Overlaps(f.Routes) {
		for _, p := range overlap.Projects {
			var others []string
			for _, other := range overlap.Projects {
				if other.Namespace != p.Namespace {
					others = append(others, "a project in another namespace")
				} else if other != p {
					others = append(others, "project "+other.Name)
				}
			}
			f.add(p.Namespace+"/"+p.Name+"/"+overlap.Host, api.Problem{Code: api.ProblemRouteOverlap, Severity: api.SeverityWarning,
				Object: p.Name, Namespace: p.Namespace, Project: p.Name,
				Title:  fmt.Sprintf("Project %s shares %s with %s", qualified(p.Namespace, p.Name), overlap.Host, strings.Join(slices.Compact(others), " and ")),
				Detail: "Their routes match the same requests, so one can get those of the other",
				Remedy: "See which project serves the route, and remove it from all but one", Command: "cluster ingress status"})
		}
	}
}
