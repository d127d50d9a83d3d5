package scheduler

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// checkTextMatchesTypedFields checks that a plan means the same when it is stored without typed fields.
// The simulator calls it for every plan.
func checkTextMatchesTypedFields(plan *Plan) error {
	for _, s := range plan.Stops {
		stored := cluster.Allocation{Rare: &cluster.AllocationExtra{DesiredDescription: s.Description}}
		if got := stored.Transition(); got != s.Transition {
			return fmt.Errorf("transition of %q = %+v, want %+v", s.Description, got, s.Transition)
		}
	}
	for _, d := range plan.Deployments {
		stored := cluster.Deployment{StatusDescription: d.StatusDescription}
		if got := stored.Reason(); got != d.StatusReason {
			return fmt.Errorf("reason of %q = %q, want %q", d.StatusDescription, got, d.StatusReason)
		}
		if got := stored.RollbackVersion(); !reflect.DeepEqual(got, d.RollbackTo) {
			return fmt.Errorf("rollback version of %q = %v, want %v", d.StatusDescription, got, d.RollbackTo)
		}
	}
	for _, m := range plan.Eval.FailedTGAllocs {
		typed := m.PlacementReasons
		m.PlacementReasons = nil
		for _, r := range append(m.Filtered(), m.Exhausted()...) {
			// A cluster with a shared volume always stores typed fields.
			if want := typed[r.Key()]; r.PlacementReason != want && !strings.HasPrefix(want.Detail, "shared volume ") {
				return fmt.Errorf("decoded reason = %+v, want %+v", r.PlacementReason, want)
			}
		}
	}
	return nil
}

func TestBlockedEvalWithoutTypedReasonsIsNotRewritten(t *testing.T) {
	stored := cluster.AllocMetric{DimensionExhausted: map[string]int{"cpu": 1}, Free: cluster.Capacity{CPU: 5}}
	fresh := cluster.AllocMetric{DimensionExhausted: map[string]int{}, Free: cluster.Capacity{CPU: 7}}
	countRejection(&fresh, fresh.DimensionExhausted, &rejection{Code: cluster.PlacementExhausted, Detail: "cpu"})
	before := cluster.Evaluation{FailedTGAllocs: map[string]cluster.AllocMetric{"web": stored}}
	after := cluster.Evaluation{FailedTGAllocs: map[string]cluster.AllocMetric{"web": fresh}}
	keepFree(after.FailedTGAllocs, before.FailedTGAllocs)
	if !sameEval(after, before) {
		t.Errorf("evaluation = %+v, want it to equal %+v", after, before)
	}
}
