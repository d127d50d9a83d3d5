package problems

import (
	"errors"
	"slices"
	"testing"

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
