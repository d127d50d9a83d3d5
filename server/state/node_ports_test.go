package state

import (
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestNodePortJobsFollowChangesAndSurviveRestore(t *testing.T) {
	s := newTestStore(t)
	for _, name := range []string{"kept", "changed", "purged"} {
		job := testJob(name)
		job.TaskGroups[0].Aliases = []cluster.Alias{{Name: name, Ports: []cluster.AliasPort{{Port: 80, NodePorts: []int{30080}}}}}
		s.register(job)
	}
	s.register(testJob("changed"))
	s.mustApply(&DeregisterJob{At: s.now, Namespace: "default", ID: "purged", Purge: true})
	for name, store := range map[string]*Store{"live": s.Store, "restored": restored(t, s.Store)} {
		if got := slices.Collect(store.Snapshot().NodePortJobs()); len(got) != 1 || got[0].ID != "kept" {
			t.Errorf("the %s store lists %d jobs, want only \"kept\"", name, len(got))
		}
	}
}
