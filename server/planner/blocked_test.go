package planner

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestSettledEvaluationsAreRetriedAfterAChange(t *testing.T) {
	l := newTestState(t)
	l.readyNode()
	p, _ := l.planner()
	blocked := new(blockedEvals)
	planAll := func() (planned int) {
		due, _ := p.dueEvals(l.Snapshot(), blocked, time.Now().Add(time.Hour))
		for _, eval := range due {
			if err := p.planOne(t.Context(), eval.ID, blocked); err != nil {
				t.Fatal(err)
			}
		}
		return len(due)
	}
	l.submit("running", 50, 1, 3000)
	l.submit("waiting", 50, 1, 3000)
	for _, step := range []struct {
		name   string
		change func()
		want   int
	}{
		{"new jobs", func() {}, 2},
		{"another job", func() { l.submit("small", 50, 1, 10) }, 1},
		{"a node is back", blocked.retryAll, 1},
		{"freed capacity", func() { l.complete("running") }, 1},
	} {
		step.change()
		if got := planAll(); got < step.want {
			t.Errorf("%s: planned %d evaluations, want %d", step.name, got, step.want)
		}
		planAll() // follow-up evaluations
		if got := planAll(); got != 0 {
			t.Errorf("%s: planned %d evaluations without a change", step.name, got)
		}
	}
	for eval := range l.Snapshot().Evals() {
		if eval.Status == cluster.EvalBlocked {
			t.Errorf("job %s is still blocked", eval.JobID)
		}
	}
}
