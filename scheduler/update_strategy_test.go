package scheduler

import (
	"slices"
	"testing"
)

func TestRecreateWaitsOnlyForAllocationsThatAreReplaced(t *testing.T) {
	w := newClusterSim()
	run := func(commands ...string) {
		for _, command := range commands {
			w.command(t, command)
		}
	}
	run("node n1 cluster.job_features=3", "job service / app count=2 strategy=recreate / other count=1", "plan", "agents", "watch")
	before := slices.Clone(w.allocs)
	run("job service / app count=3 strategy=recreate / other count=1", "plan")
	if got := Outdated(w.find("app[2]"), before); len(got) != 0 {
		t.Errorf("a further replica waits for %d allocations", len(got))
	}
	run("agents", "watch", "job service / app count=1 strategy=recreate command=v1 / other count=1 command=v1", "plan")
	if got := Outdated(w.find("app[0]"), w.allocs); len(got) != 3 {
		t.Errorf("a new version waits for %d allocations, want the 3 that are stopping:\n%s", len(got), w.show())
	}
	if got := Outdated(w.find("other[0]"), w.allocs); len(got) != 0 {
		t.Errorf("a group without the strategy waits for %d allocations", len(got))
	}
	run("agents")
	if got := Outdated(w.find("app[0]"), w.allocs); len(got) != 0 {
		t.Errorf("it waits for %d allocations that have exited", len(got))
	}
}
