package web

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

func TestRestartSlotsLimitParallelRestarts(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	first := w.placeAlloc("web", w.register("web").EvalID)
	second := *first
	second.ID = cluster.ID{9}
	group := first.Group()
	if group.Update == nil || group.Update.MaxParallel != 1 || group.Update.MinHealthyTime != 10*time.Second {
		t.Fatalf("update strategy = %+v, want max_parallel 1 and min_healthy_time 10s", group.Update)
	}
	var all restartSlots
	now := time.Unix(1000, 0)
	report := func(restarts uint32, phase cluster.TaskPhase, passing uint64) {
		w.apply(&state.ReportAllocs{At: 9, Updates: []cluster.AllocUpdate{{ID: first.ID, ClientStatus: cluster.ClientRunning, Passing: passing,
			TaskStates: []cluster.TaskState{{Name: "main", State: phase, StartedAt: 6, Restarts: restarts}}}}})
	}
	for _, step := range []struct {
		what  string
		do    func()
		after time.Duration
		waits bool
	}{
		{"not restarted yet", func() {}, time.Minute, true},
		{"starting", func() { report(1, cluster.TaskPending, 0) }, time.Second, true},
		{"checks failing", func() { report(1, cluster.TaskRunning, 0) }, time.Minute, true},
		{"briefly healthy", func() { report(1, cluster.TaskRunning, 1) }, time.Second, true},
		{"healthy for 9 s", func() {}, 9 * time.Second, true},
		{"healthy for 10 s", func() {}, time.Second, false},
	} {
		if step.what == "not restarted yet" {
			if waits := all.acquire(w.Snapshot(), first, now); waits != "" {
				t.Fatalf("the first allocation waits for %s, want no wait", waits)
			}
		}
		step.do()
		now = now.Add(step.after)
		if waits := all.acquire(w.Snapshot(), &second, now); (waits != "") != step.waits {
			t.Errorf("%s: the second allocation waits for %q, want waiting = %v", step.what, waits, step.waits)
		}
	}
	w.apply(reportComplete(first))
	if waits := all.acquire(w.Snapshot(), w.placeAlloc("api", w.register("api").EvalID), now); waits != "" || len(all.active) != 1 {
		t.Errorf("another job waits for %q with %d groups tracked, want no wait and 1", waits, len(all.active))
	}
}
