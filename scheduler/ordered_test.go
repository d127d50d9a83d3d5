package scheduler

import (
	"slices"
	"testing"
)

// An index that is removed and added back under a failed deployment runs the older version. Its new
// allocation must name the one that is still stopping, so that its node waits for that.
func TestIndexAddedBackWaitsForItsPredecessor(t *testing.T) {
	for name, update := range map[string][]string{
		"update was prestaged":   {"job service / db count=2 ordered=true command=v1", "plan", "fail", "plan", "agents"},
		"update has no capacity": {"job service / db count=2 ordered=true command=v1 cpu=99999", "plan", "fail", "plan"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newClusterSim()
			deploy := []string{"node n1 cluster.job_features=2 cluster.standby=1", "job service / db count=2 ordered=true", "plan", "agents", "watch", "agents", "watch"}
			for _, command := range slices.Concat(deploy, update, []string{"scale db 1", "scale db 2"}) {
				w.command(t, command)
			}
			if a := w.allocs[len(w.allocs)-1]; !placedNow(w, a) || a.Index != 1 || a.Job.Version != 0 {
				t.Fatalf("index 1 was not added with version 0:\n%s", w.show())
			}
			checkOrderedIndexes(t, w)
		})
	}
}
