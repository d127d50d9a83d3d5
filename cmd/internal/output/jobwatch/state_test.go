package jobwatch

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

func allocStub(group string, status cluster.ClientStatus, change ...func(*api.AllocListStub)) api.AllocListStub {
	var a api.AllocListStub
	a.ID, a.TaskGroup, a.ClientStatus = cluster.ID{byte(len(group)), 1}, group, status
	for _, f := range change {
		f(&a)
	}
	return a
}

func TestResult(t *testing.T) {
	eval := cluster.ID{1}
	done := []*cluster.Evaluation{{ID: eval, Status: cluster.EvalComplete}}
	job := func(kind string, count int) *cluster.Job {
		return &cluster.Job{ID: "j", Type: kind, TaskGroups: []cluster.TaskGroup{{Name: "g", Count: count}}}
	}
	noRoom := func(blocked string) []*cluster.Evaluation {
		return []*cluster.Evaluation{{ID: cluster.ID{2}, Status: blocked}, {ID: eval, Status: cluster.EvalComplete, BlockedEval: cluster.ID{2},
			FailedTGAllocs: map[string]cluster.AllocMetric{"g": {NodesEvaluated: 1, NodesExhausted: 1}}}}
	}
	stepped := append(noRoom("canceled"), &cluster.Evaluation{ID: cluster.ID{3}, Status: cluster.EvalComplete, ModifyIndex: 9})
	stepped[0].ModifyIndex, stepped[0].FailedTGAllocs = 9, stepped[1].FailedTGAllocs
	standsBy := []api.AllocListStub{allocStub("old", cluster.ClientRunning, func(a *api.AllocListStub) { a.JobVersion = 7 }),
		allocStub("g", cluster.ClientPending, func(a *api.AllocListStub) { a.PreviousAllocation = allocStub("old", 0).ID })}
	next := func(a *api.AllocListStub) { a.NextAllocation = cluster.ID{9} }
	follow := func(a *api.AllocListStub) { a.FollowupEvalID = cluster.ID{9} }
	old := func(a *api.AllocListStub) { a.JobVersion = 7 }
	stopped := func(a *api.AllocListStub) { a.DesiredStatus = cluster.DesiredStop }
	second := func(a *api.AllocListStub) { a.Name = "j.g[1]" }
	elsewhere := func(a *api.AllocListStub) { a.NodeID = cluster.ID{2} }
	later := []*cluster.Evaluation{{ID: eval, Status: cluster.EvalComplete, CreateIndex: 5}}
	meanwhile := func(a *api.AllocListStub) { a.ModifyIndex = 6 }
	limited := job("batch", 3)
	limited.TaskGroups[0].Deadline = time.Second
	overdue := []*cluster.Evaluation{{ID: eval, Status: cluster.EvalComplete, ModifyTime: int64(time.Second)}}
	for _, c := range []struct {
		name   string
		scene  State
		want   string // "" if not done
		status int
	}{
		{"pending", State{Target: Target{Job: job("service", 1), EvalID: eval}, State: rollout.State{Evals: []*cluster.Evaluation{{ID: eval, Status: "pending"}}}}, "", 0},
		{"evaluation failed", State{Target: Target{Job: job("service", 1), EvalID: eval}, State: rollout.State{Evals: []*cluster.Evaluation{{ID: eval, Status: "failed", StatusDescription: "too hard"}}}}, `Evaluation "01000000" failed: too hard`, 2},
		{"no capacity", State{Target: Target{Job: job("service", 1), EvalID: eval}, State: rollout.State{Evals: noRoom("blocked")}}, "Job \"j\" could not be fully placed\nTask Group \"g\" (failed to place 1 allocation):\n  * Resources exhausted on 1 node\nEvaluation \"02000000\" waiting for additional capacity to place remainder", 2},
		{"capacity may have appeared", State{Target: Target{Job: job("service", 1), EvalID: eval}, State: rollout.State{Evals: noRoom("pending")}}, "", 0},
		{"capacity appeared", State{Target: Target{Job: job("service", 0), EvalID: eval}, State: rollout.State{Evals: noRoom("complete")}}, `Job "j": 0 of 0 allocations running`, 0},
		{"capacity used by the next step", State{Target: Target{Job: job("service", 0), EvalID: eval}, State: rollout.State{Evals: stepped}}, `Job "j": 0 of 0 allocations running`, 0},
		{"capacity to be freed by an old allocation", State{Target: Target{Job: job("service", 2), EvalID: eval}, State: rollout.State{Evals: noRoom("blocked"), Allocs: standsBy}}, "", 0},
		{"deployment in progress", State{Target: Target{Job: job("service", 1), EvalID: eval}, State: rollout.State{Evals: done, Deployment: &cluster.Deployment{Status: "running"}}}, "", 0},
		{"a deployment cancelled", State{Target: Target{Job: job("service", 1), EvalID: eval}, State: rollout.State{Evals: done, Deployment: &cluster.Deployment{ID: eval, Status: "cancelled", StatusDescription: "newer"}}}, `Deployment "01000000" cancelled: newer`, 2},
		{"nothing wanted", State{Target: Target{Job: job("service", 0), EvalID: eval}, State: rollout.State{Evals: done}}, `Job "j": 0 of 0 allocations running`, 0},
		{"running without deployment", State{Target: Target{Job: job("service", 1), EvalID: eval}, State: rollout.State{Evals: done, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning)}}}, `Job "j": 1 of 1 allocations running`, 0},
		{"one of two", State{Target: Target{Job: job("service", 2), EvalID: eval}, State: rollout.State{Evals: done, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning)}}}, "", 0},
		{"only the old version", State{Target: Target{Job: job("service", 1), EvalID: eval}, State: rollout.State{Evals: done, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning, old)}}}, "", 0},
		{"batch running", State{Target: Target{Job: job("batch", 1), EvalID: eval}, State: rollout.State{Evals: done, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning)}}}, "", 0},
		{"batch complete", State{Target: Target{Job: job("batch", 1), EvalID: eval}, State: rollout.State{Evals: done, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientComplete)}}}, `Job "j": 1 of 1 allocations complete`, 0},
		{"batch failed once", State{Target: Target{Job: job("batch", 1), EvalID: eval}, State: rollout.State{Evals: done, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientFailed, next), allocStub("g", cluster.ClientComplete)}}}, `Job "j": 1 of 1 allocations complete`, 0},
		{"batch to be retried", State{Target: Target{Job: job("batch", 1), EvalID: eval}, State: rollout.State{Evals: done, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientFailed, follow)}}}, "", 0},
		{"batch failed", State{Target: Target{Job: job("batch", 1), EvalID: eval}, State: rollout.State{Evals: done, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientFailed)}}}, `Job "j" failed: 1 of 1 allocations failed`, 2},
		{"batch before its deadline", State{Target: Target{Job: limited, EvalID: eval}, State: rollout.State{Evals: done, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientComplete)}}}, "", 0},
		{"batch past its deadline", State{Target: Target{Job: limited, EvalID: eval}, State: rollout.State{Evals: overdue, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientComplete), allocStub("g", cluster.ClientFailed, follow, second)}}},
			`Job "j" failed: group "g" exceeded its deadline of 1s with 1 of 3 allocations complete`, 2},
		{"batch complete before", State{Target: Target{Job: job("batch", 1), EvalID: eval, RestartCommand: "cluster job start j"}, State: rollout.State{Evals: later, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientComplete)}}},
			"Nothing was started: job \"j\" has already completed and is unchanged: `cluster job start j` runs it again", 0},
		{"sysbatch complete before", State{Target: Target{Job: job("sysbatch", 1), EvalID: eval, RestartCommand: "again"}, State: rollout.State{Evals: later, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientComplete)}}},
			"Nothing was started: job \"j\" has already completed and is unchanged: `again` runs it again", 0},
		{"batch failed before", State{Target: Target{Job: job("batch", 1), EvalID: eval, RestartCommand: "again"}, State: rollout.State{Evals: later, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientFailed)}}},
			"Nothing was started: job \"j\" has already failed and is unchanged: `again` runs it again", 2},
		{"batch failed before, to be retried", State{Target: Target{Job: job("batch", 1), EvalID: eval}, State: rollout.State{Evals: later, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientFailed, follow)}}}, "", 0},
		{"batch running before", State{Target: Target{Job: job("batch", 1), EvalID: eval}, State: rollout.State{Evals: later, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning)}}}, "", 0},
		{"batch finished meanwhile", State{Target: Target{Job: job("batch", 1), EvalID: eval}, State: rollout.State{Evals: later, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientComplete, meanwhile)}}}, `Job "j": 1 of 1 allocations complete`, 0},
		{"system", State{Target: Target{Job: job("system", 1), EvalID: eval}, State: rollout.State{Evals: done, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning), allocStub("g", cluster.ClientPending, elsewhere)}}}, "", 0},
		{"system without a node", State{Target: Target{Job: job("system", 1), EvalID: eval}, State: rollout.State{Evals: done}},
			`Job "j" is registered, but no node can run it yet`, 0},
		{"evaluation collected", State{Target: Target{Job: job("service", 1), EvalID: eval}, State: rollout.State{Deployment: &cluster.Deployment{ID: eval, Status: "successful"}}},
			`Deployment "01000000" successful`, 0},
		{"evaluation collected, another pending", State{Target: Target{Job: job("service", 0), EvalID: eval}, State: rollout.State{Evals: noRoom("pending")[:1]}}, "", 0},
		{"evaluation collected, no capacity", State{Target: Target{Job: job("service", 1), EvalID: cluster.ID{7}},
			State: rollout.State{Evals: []*cluster.Evaluation{{Status: cluster.EvalBlocked, FailedTGAllocs: stepped[0].FailedTGAllocs}}}},
			"Job \"j\" could not be fully placed\nTask Group \"g\" (failed to place 1 allocation):\n  * Resources exhausted on 1 node", 2},
		{"evaluation collected, replaced", State{Target: Target{Job: job("service", 1), EvalID: eval, Until: UntilReplaced, AllocID: allocStub("g", 0).ID},
			State: rollout.State{Allocs: []api.AllocListStub{allocStub("g", cluster.ClientComplete, next)}}},
			`Allocation "` + allocStub("g", 0).ID.String()[:8] + `" has stopped and is replaced by "09000000"`, 0},
		{"purged meanwhile", State{Target: Target{Job: job("service", 1), EvalID: eval}}, `Job "j" no longer exists: it was purged, or this address now belongs to another cluster`, exitcode.Error},
		{"stopping", State{Target: Target{Job: job("service", 1), Until: UntilStopped}, State: rollout.State{Allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning)}}}, "", 0},
		{"stopped", State{Target: Target{Job: job("service", 1), Until: UntilStopped}, State: rollout.State{Allocs: []api.AllocListStub{allocStub("g", cluster.ClientLost)}}}, `Job "j" has stopped`, 0},
		{"started again, still stopping", State{Target: Target{Job: job("service", 1), Until: UntilStopped}, startedAgain: true,
			State: rollout.State{Allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning, stopped)}}}, "", 0},
		{"batch stopped before its end", State{Target: Target{Job: job("batch", 1), EvalID: eval},
			State: rollout.State{Evals: done, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientComplete, stopped)}}},
			`Job "j" failed: 1 of 1 allocations failed`, 2},
		{"only a stopping allocation", State{Target: Target{Job: job("service", 1), EvalID: eval},
			State: rollout.State{Evals: done, Allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning, stopped)}}}, "", 0},
		{"forgotten", State{Target: Target{Job: job("service", 1), Until: UntilStopped}}, `Job "j" has stopped`, 0},
		{"replaced, unknown", State{Target: Target{Job: job("service", 1), Until: UntilReplaced, AllocID: cluster.ID{5}}}, `Allocation "05000000" has stopped`, 0},
	} {
		v := c.scene.Result()
		if v.Done != (c.want != "") || v.Text != c.want || v.Status != c.status {
			t.Errorf("%s: %+v, want %q", c.name, v, c.want)
		}
	}
}

func TestFailedAllocsIgnoreRestartsBeforeUpdate(t *testing.T) {
	submitted := time.Unix(1e9, 0)
	restarted := func(name string, at time.Time) (a api.AllocListStub) {
		a.Name, a.ClientStatus = name, cluster.ClientRunning
		a.TaskStates = map[string]cluster.TaskStateView{"app": {State: cluster.TaskRunning, Restarts: 1, LastRestart: at}}
		return a
	}
	s := new(State)
	s.Allocs = []api.AllocListStub{restarted("before", submitted.Add(-time.Minute)), restarted("after", submitted.Add(time.Minute))}
	s.Job = &cluster.Job{SubmitTime: submitted.UnixNano()}
	if got := s.failedAllocs(); len(got) != 1 || got[0].Name != "after" {
		t.Errorf("got %+v, want only \"after\"", got)
	}
}

// A provisional result becomes final only after it has stayed unchanged for settleDelay.
func TestProvisionalResultsSettle(t *testing.T) {
	settler, begin := new(Settler), time.Unix(1000, 0)
	provisional, other := Result{Done: true, Provisional: true, Text: "failed"}, Result{Done: true, Provisional: true, Text: "no room"}
	for _, c := range []struct {
		v       Result
		after   time.Duration
		settled bool
		again   time.Duration
	}{
		{Result{}, 0, true, 0},
		{provisional, 0, false, settleDelay},
		{provisional, time.Second, false, settleDelay - time.Second},
		{other, time.Second, false, settleDelay}, // a different result restarts the delay
		{Result{}, 2 * time.Second, true, 0},
		{other, 3 * time.Second, false, settleDelay}, // so does a result that reappears
		{other, 3*time.Second + settleDelay, true, 0},
		{other, time.Minute, true, 0},
		{Result{Done: true, Text: "no room"}, time.Minute, true, 0},
	} {
		again := settler.Remaining(c.v, begin.Add(c.after))
		if settled := again == 0; settled != c.settled || again != c.again {
			t.Errorf("%+v after %v: settled %v, recheck in %v; want %v, %v", c.v, c.after, settled, again, c.settled, c.again)
		}
	}
}
