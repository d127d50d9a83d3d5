package work

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// A report of the pending allocation would hold back the next one for reportInterval.
func TestFirstReportOfAQuickStartIsRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["web"] = func(int) taskScript { return taskScript{startDelay: reportDelay / 4} }
		defer w.start(0).stop()
		w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Minute)
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.reported) == 0 || w.reported[0].ClientStatus != cluster.ClientRunning {
			t.Errorf("reports = %+v, want a running allocation in the first", w.reported)
		}
	})
}

func TestProbeChangesAreUrgent(t *testing.T) {
	for _, c := range []struct {
		name          string
		before, after []cluster.TaskState
		want          bool
	}{
		{"first update", nil, []cluster.TaskState{{}}, false},
		{"startup probe passes", []cluster.TaskState{{Starting: true}}, []cluster.TaskState{{}}, true},
		{"readiness probe fails", []cluster.TaskState{{}, {}}, []cluster.TaskState{{}, {NotReady: true}}, true},
		{"readiness probe keeps failing", []cluster.TaskState{{NotReady: true}}, []cluster.TaskState{{NotReady: true}}, false},
	} {
		if got := isUrgentUpdate(cluster.AllocUpdate{TaskStates: c.before}, cluster.AllocUpdate{TaskStates: c.after}); got != c.want {
			t.Errorf("%s: urgent = %t, want %t", c.name, got, c.want)
		}
	}
}
