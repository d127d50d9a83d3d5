package cluster_test

import (
	"fmt"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestReplicaAliases(t *testing.T) {
	for _, c := range []struct{ project, second, declared string }{
		{"app", "[app-web-2 web]", "[app-web-1 web app-web-2 app-web-3]"},
		{"", "[app-web-1 web]", "[app-web-1 web]"},
	} {
		job := &cluster.Job{ID: "app-Web", Meta: map[string]string{cluster.MetaComposeProject: c.project}, TaskGroups: []cluster.TaskGroup{{Name: "web", Count: 3,
			Networks: []cluster.Network{{Mode: cluster.NetworkBridge, Attachments: []cluster.NetworkAttachment{{Name: "app", Aliases: []string{"web", "app-web-1"}}}}}}}}
		second, first := &cluster.Allocation{Job: job, TaskGroup: "web", Index: 1}, &cluster.Allocation{Job: job, TaskGroup: "web"}
		if got := fmt.Sprint(second.Attachments()[0].Aliases); got != c.second {
			t.Errorf("project %q: the second replica has %s, want %s", c.project, got, c.second)
		}
		if got, want := fmt.Sprint(first.Attachments()[0].Aliases), "[app-web-1 web]"; got != want {
			t.Errorf("project %q: the first replica has %s, want %s", c.project, got, want)
		}
		var declared []string
		for _, a := range job.DeclaredAliases() {
			declared = append(declared, a.Alias)
		}
		if got := fmt.Sprint(declared); got != c.declared {
			t.Errorf("project %q: the job declares %s, want %s", c.project, got, c.declared)
		}
	}
}
