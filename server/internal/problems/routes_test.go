package problems

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/routes"
)

func TestRouteOverlapsNameOnlyProjectsOfTheSameNamespace(t *testing.T) {
	f := &finder{Input: Input{RoutesError: errors.New("no key")}}
	for project, namespace := range map[string]string{"shop": "default", "staging": "default", "copy": "team"} {
		f.Routes = append(f.Routes, routes.Declaration{Namespace: namespace, DeclaredRoute: api.DeclaredRoute{Project: project, Service: "web", Tags: []string{"ingress.host=a.test"}}})
	}
	f.findRouteOverlaps()
	want := []string{
		"The routes of projects cannot be read",
		"Project shop shares a.test with project staging and a project in another namespace",
		"Project staging shares a.test with project shop and a project in another namespace",
		"Project copy (namespace team) shares a.test with a project in another namespace",
	}
	if !slices.EqualFunc(f.found, want, func(p api.Problem, title string) bool { return p.Title == title }) {
		t.Errorf("got %+v, want %q", f.found, want)
	}
}

func TestRefusedRouteIsCriticalIfAllBackendsRefuse(t *testing.T) {
	c := newTestCluster(t)
	allocs := c.run(newJob("web", cluster.JobTypeService, 2), nodeA, nodeB)
	refuse := func(node cluster.ID, a *cluster.Allocation) {
		c.setFaults(node, cluster.NodeFault{Kind: cluster.FaultBackend, Alloc: a.ID, Port: 8080, Text: "it listens on port 3000"})
	}
	refuse(allocs[1].NodeID, allocs[0]) // not its own
	c.expect()

	refuse(allocs[0].NodeID, allocs[0])
	partly := c.expect("route-refused warning: Job web refuses the ingress's connections on port 8080, in 1 of 2 replicas")[0]
	refuse(allocs[1].NodeID, allocs[1])
	all := c.expect("route-refused critical: Job web refuses the ingress's connections on port 8080")[0]
	if all.ID != partly.ID || all.JobID != "web" || !strings.HasSuffix(all.Detail, ": it listens on port 3000") {
		t.Errorf("got %+v, want the ID %s, the job and the open port", all, partly.ID)
	}

	for _, a := range allocs {
		c.report(a, cluster.ClientComplete)
	}
	if found := RefusedRoutes(c.Snapshot, c.Members); len(found) > 0 {
		t.Errorf("the allocations have stopped, but have the problems %+v", found)
	}
}
