package cluster

import "testing"

func TestFailurePolicyDecidesWhenAGroupHasFailed(t *testing.T) {
	type failure struct{ code, signal, retries int }
	onCode := func(action string, invert bool) FailureRule {
		return FailureRule{Action: action, ExitCodes: []int{3, 137}, Invert: invert}
	}
	fatal := &FailurePolicy{Rules: []FailureRule{onCode(FailureFailGroup, false)}}
	for name, c := range map[string]struct {
		policy   *FailurePolicy
		failures []failure
		want     bool
	}{
		"within the attempts":  {nil, []failure{{code: 1}}, false},
		"beyond them together": {nil, []failure{{code: 1}, {code: 1}}, true},
		"a fatal code":         {fatal, []failure{{code: 3}}, true},
		"a fatal signal":       {fatal, []failure{{signal: 9}}, true},
		"another code":         {fatal, []failure{{code: 1}}, false},
		"all other codes":      {&FailurePolicy{Rules: []FailureRule{onCode(FailureFailGroup, true)}}, []failure{{code: 1}}, true},
		"an earlier rule":      {&FailurePolicy{Rules: []FailureRule{onCode(FailureCount, false), fatal.Rules[0]}}, []failure{{code: 3}}, false},
		"another task":         {&FailurePolicy{Rules: []FailureRule{{Action: FailureFailGroup, Task: "other", ExitCodes: []int{3}}}}, []failure{{code: 3}}, false},
		"per index":            {&FailurePolicy{PerIndex: true}, []failure{{code: 1, retries: 1}, {code: 1, retries: 1}}, false},
		"an index retries":     {&FailurePolicy{PerIndex: true, MaxFailedIndexes: new(0)}, []failure{{code: 1}, {code: 1}}, false},
		"an index has failed":  {&FailurePolicy{PerIndex: true, MaxFailedIndexes: new(0)}, []failure{{code: 1, retries: 1}}, true},
		"a code fails it":      {&FailurePolicy{PerIndex: true, MaxFailedIndexes: new(0), Rules: []FailureRule{onCode(FailureFailIndex, false)}}, []failure{{code: 3}}, true},
	} {
		job := &Job{Type: JobTypeBatch, TaskGroups: []TaskGroup{{Name: "g", Pod: true, FailurePolicy: c.policy, ReschedulePolicy: &ReschedulePolicy{Attempts: 1}}}}
		var allocs []*Allocation
		for _, f := range c.failures {
			exit := TaskEvent{Type: EventTerminated, Details: &EventDetails{ExitCode: f.code, Signal: f.signal}}
			allocs = append(allocs, &Allocation{Job: job, TaskGroup: "g", ClientStatus: ClientFailed, Rare: &AllocationExtra{Reschedules: make([]RescheduleEvent, f.retries)},
				TaskStates: []TaskState{{Name: "main", Failed: true, Events: []TaskEvent{exit}}}})
		}
		if got := job.HasFailedAsWhole(&job.TaskGroups[0], allocs); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
