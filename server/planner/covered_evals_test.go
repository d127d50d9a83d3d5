package planner

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

func TestPlanCancelsOnlyOtherNodeUpdatesOfItsJob(t *testing.T) {
	l := newTestState(t)
	web, other := newJob("web", 0, 100), newJob("other", 0, 100)
	l.register(web)
	l.register(other)
	eval := func(id byte, job *cluster.Job, trigger string) cluster.Evaluation {
		return job.NewEval(cluster.ID{id}, trigger, time.Now())
	}
	l.apply(&state.UpsertEvals{At: 1, Evals: []cluster.Evaluation{eval(1, web, cluster.TriggerNodeUpdate),
		eval(2, web, cluster.TriggerNodeUpdate), eval(3, web, cluster.TriggerJobRegister), eval(4, other, cluster.TriggerNodeUpdate)}})
	p, _ := l.planner()
	if err := p.planOne(t.Context(), cluster.ID{1}, new(blockedEvals)); err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{cluster.EvalComplete, cluster.EvalCanceled, cluster.EvalPending, cluster.EvalPending} {
		if got := l.Snapshot().Eval(cluster.ID{byte(i + 1)}).Status; got != want {
			t.Errorf("evaluation %d is %s, want %s", i+1, got, want)
		}
	}
}
