package web

import (
	"context"
	"runtime"
	"syscall"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// TestJobDiagnosis covers a running, a finished and a missing job.
func TestJobDiagnosis(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	w.reportRunning(alloc, 1)
	ask := func(id string) (*cluster.Diagnosis, error) {
		d, _, err := w.client.JobWhy(context.Background(), id, api.Query{})
		return d, err
	}
	if d, err := ask("web"); err != nil || d.Condition != cluster.ConditionChanging || d.Wanted != 2 || d.Running != 1 { // the other is not placed yet
		t.Errorf("running job: %+v, %v; want changing, 1 of 2 running", d, err)
	}
	w.apply(reportComplete(alloc))
	if d, err := ask("web"); err != nil || d.Condition == cluster.ConditionHealthy || d.Running != 0 || len(d.Causes) == 0 {
		t.Errorf("after the allocation stopped: %+v, %v; want not healthy, with a cause", d, err)
	}
	if _, err := ask("nothing"); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("unknown job: %v, want CodeNotFound", err)
	}
}

func TestJobConditionsMatchDiagnosis(t *testing.T) {
	w := newTestAPI(t)
	w.reportRunning(w.populate("web")[0], 1)
	one, _, err := w.client.JobWhy(t.Context(), "web", api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	all, _, err := w.client.JobConditions(t.Context(), api.Query{Filter: `ParentID == ""`})
	if err != nil || len(all) != 1 || all[0].ID != "web" || all[0].Text != one.Text || all[0].Condition != one.Condition || all[0].Running != 1 || all[0].Wanted != 2 {
		t.Errorf("got %+v, %v; want it to match the job's diagnosis %+v", all, err, one)
	}
}

func TestJobConditionsAreCachedPerSnapshot(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web", "shop")
	var all conditionsCache
	sn := w.store.Snapshot()
	first := all.forSnapshot(sn)
	for job := range sn.Jobs(cluster.AllNamespaces, "") {
		first.conditionOf(job)
	}
	if again := all.forSnapshot(sn); again != first || len(again.byJob) != 2 {
		t.Errorf("conditions of the same snapshot = %v, want the 2 cached ones", again.byJob)
	}
	w.apply(&state.DeregisterJob{At: 9, Namespace: "default", ID: "web"})
	if after := all.forSnapshot(w.store.Snapshot()); after == first {
		t.Error("a new snapshot reused the cached conditions")
	}
	runtime.KeepAlive(first)
	jobs, _, err := w.client.JobConditions(t.Context(), api.Query{})
	if err != nil || len(jobs) != 2 || !jobs[1].Stop || jobs[1].Code != cluster.CauseStopped {
		t.Errorf("got %+v, %v; want 2 jobs, the second stopped", jobs, err)
	}
}

func TestDiagnosisOfLeaderThatCannotWrite(t *testing.T) {
	w := newTestAPI(t)
	w.reportRunning(w.populate("web")[0], 1)
	leader := w.Leadership()
	leader.Trouble = syscall.EROFS
	w.leader.Store(&leader)
	d, _, err := w.client.JobWhy(t.Context(), "web", api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	if d.Code != cluster.CauseDiskFailed {
		t.Errorf("code = %s, want disk-failed", d.Code)
	}
	all, _, err := w.client.JobConditions(t.Context(), api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	if got := all[0].Condition; got != cluster.ConditionUnhealthy {
		t.Errorf("listed condition = %s, want %s", got, cluster.ConditionUnhealthy)
	}
}

func TestJobWithARefusedRouteIsUnhealthy(t *testing.T) {
	refused := []api.Problem{{Namespace: "default", JobID: "web", Title: "port 80"}}
	for _, c := range []struct {
		before cluster.Diagnosis
		want   cluster.CauseCode
		causes int
	}{
		{cluster.Diagnosis{Namespace: "default", JobID: "web", Code: cluster.CauseNone}, cluster.CauseRouteRefused, 1},
		{cluster.Diagnosis{Namespace: "prod", JobID: "web", Code: cluster.CauseNone}, cluster.CauseNone, 0},
		{cluster.Diagnosis{Namespace: "default", JobID: "web", Condition: cluster.ConditionUnhealthy, Code: cluster.CauseNoRoom,
			Causes: []cluster.Cause{{Code: cluster.CauseNoRoom}}}, cluster.CauseNoRoom, 2},
	} {
		d := c.before
		flagRefusedRoutes(&d, refused)
		if d.Code != c.want || len(d.Causes) != c.causes || c.causes > 0 && (d.Causes[0].Code != c.want || d.Condition != cluster.ConditionUnhealthy) {
			t.Errorf("%+v: got %+v, want %s and %d causes", c.before, d, c.want, c.causes)
		}
	}
}
