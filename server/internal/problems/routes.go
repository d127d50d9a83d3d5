// This file finds the host names that several projects claim, and the routes whose backends refuse
// connections.

package problems

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/routes"
	"github.com/cluster/cluster/server/state"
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

// RefusedRoutes returns only the problems with the code route-refused, which costs much less than Find.
func RefusedRoutes(sn *state.Snapshot, members map[cluster.ID]cluster.Member) []api.Problem {
	f := &finder{Input: Input{Snapshot: sn, Members: members}}
	f.findRefusedRoutes()
	return f.found
}

// findRefusedRoutes adds a problem for each task group with allocations that refuse the ingress's
// connections. A report about an allocation that no longer runs on that node is outdated.
func (f *finder) findRefusedRoutes() {
	byGroup := map[string][]reportedFault{}
	for _, node := range lists.Sorted(maps.Keys(f.Members), cluster.ID.Compare) {
		for _, fault := range f.Members[node].Faults {
			if a := f.Snapshot.Alloc(fault.Alloc); fault.Kind == cluster.FaultBackend && isServing(a) && a.NodeID == node {
				key := jobKey(a.Job) + "/" + a.TaskGroup
				byGroup[key] = append(byGroup[key], reportedFault{node, fault})
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(byGroup)) {
		f.add(key, f.refusedRoute(byGroup[key]))
	}
}

func isServing(a *cluster.Allocation) bool {
	return a != nil && a.ClientStatus == cluster.ClientRunning && !a.ServerTerminal()
}

// refusedRoute describes the faults of one group. It is critical if no other allocation gets the requests.
func (f *finder) refusedRoute(faults []reportedFault) api.Problem {
	oldest := slices.MinFunc(faults, func(a, b reportedFault) int { return cmp.Compare(a.Since, b.Since) })
	alloc, serving := f.Snapshot.Alloc(oldest.Alloc), 0
	job := alloc.Job
	for a := range f.Snapshot.AllocsByJob(job.Namespace, job.ID) {
		if isServing(a) && a.TaskGroup == alloc.TaskGroup {
			serving++
		}
	}
	p := jobProblem(api.ProblemRouteRefused, job)
	p.Severity, p.Since = severity(len(faults) >= serving), fromSeconds(oldest.Since)
	p.Title = fmt.Sprintf("%s refuses the ingress's connections on port %d", jobTitle(job), oldest.Port)
	if len(faults) < serving {
		p.Title += fmt.Sprintf(", in %d of %d replicas", len(faults), serving)
	}
	p.Detail = fmt.Sprintf("%s on node %s: %s", containerName(alloc), f.nodeName(oldest.node), cmp.Or(oldest.Text, "no task listens there"))
	p.Remedy = "Set the route's port to the one on which the task listens, or make the task listen on that port at 0.0.0.0"
	p.Command = "cluster ingress status"
	return p
}
