package testreport

import (
	"maps"
	"slices"
)

// Outcome is the result of one test or subtest.
type Outcome struct {
	Name       string
	Seconds    float64
	Failed     bool
	SkipReason string // "" unless the test was skipped
}

// Outcomes returns the results so far, sorted by package and name.
func (r *Report) Outcomes() []Outcome {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []Outcome
	for _, id := range slices.SortedFunc(maps.Keys(r.results), compareIDs) {
		res := r.results[id]
		outcome := Outcome{Name: id.name, Seconds: res.seconds, Failed: res.failed}
		if res.skipped() {
			outcome.SkipReason = res.skipReason
		}
		all = append(all, outcome)
	}
	return all
}
