package project

import (
	"fmt"
	"slices"
	"testing"
)

func ids(jobs []*Job) (all []string) {
	for _, j := range jobs {
		all = append(all, j.ID)
	}
	return all
}

func TestJobsThatShareDataShareANode(t *testing.T) {
	var got []string
	for _, g := range NodeGroups([]*Job{
		{ID: "a", Volumes: []string{"x"}}, {ID: "b", Volumes: []string{"y"}}, {ID: "free"}, {ID: "alone", Volumes: []string{"z"}},
		{ID: "both", Volumes: []string{"x", "y"}, HostPaths: []string{"/1"}}, {ID: "path", HostPaths: []string{"/2"}},
	}) {
		got = append(got, fmt.Sprint(ids(g.Jobs), g.Volumes, g.HostPaths))
	}
	if want := []string{"[alone] [z] false", "[a b both path] [x y] true"}; !slices.Equal(got, want) {
		t.Errorf("groups = %q, want %q", got, want)
	}
}

func TestSelectAddsDependencies(t *testing.T) {
	r := &Bundle{Jobs: []*Job{{ID: "db", Services: []string{"db", "agent"}}, {ID: "other", Services: []string{"other"}},
		{ID: "web", Services: []string{"web"}, DependsOn: []Dependency{{Service: "agent"}}}}}
	if got := fmt.Sprint(ids(r.Select([]string{"web"}, true)), ids(r.Select([]string{"web"}, false)), ids(r.Select(nil, false))); got != "[db web] [web] [db other web]" {
		t.Errorf("selections = %s, want [db web] [web] [db other web]", got)
	}
}

func TestDependentsStopFirst(t *testing.T) {
	got := StopOrder([]string{"db", "api", "web", "x", "y"}, map[string][]string{"web": {"api"}, "api": {"db", "gone"}, "x": {"y"}, "y": {"x"}})
	if fmt.Sprint(got) != "[[web] [api] [db] [x y]]" {
		t.Errorf("waves = %v, want [[web] [api] [db] [x y]]", got)
	}
}
