package testreport

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/testhost"
)

// Summary selects what WriteSummary prints and enforces.
type Summary struct {
	// Slowest is how many of the slowest tests to list.
	Slowest int
	// Excerpts is how many failed tests to show an excerpt of the output for. It keeps the cause of
	// a failure in a log of which only the end is stored.
	Excerpts int
	// Strict makes a skipped test a failure, unless ExpectedSkips has it as "PACKAGE TEST".
	Strict        bool
	ExpectedSkips []string
	// WithoutSlow says that the runs left out the slow tests on purpose. Those are then counted on a
	// line of their own, not as skipped.
	WithoutSlow bool
	// Run is the -run flag of the runs, if any. Each alternative that matches no test is a failure.
	Run Pattern
	// OtherFailures are listed and counted with the failed tests.
	OtherFailures []string
}

// WriteSummary writes the slowest, skipped and failed tests, then the totals as the last line.
// It reports whether the runs passed. Runs without a single passed test did not.
func (r *Report) WriteSummary(w io.Writer, s Summary) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	var passed, failed, skipped, slow []testID
	for _, id := range slices.SortedFunc(maps.Keys(r.results), compareIDs) {
		switch res := r.results[id]; {
		case res.failed:
			failed = append(failed, id)
		case res.passed:
			passed = append(passed, id)
		case s.WithoutSlow && res.skipReason == testhost.SlowReason:
			slow = append(slow, id)
		default:
			skipped = append(skipped, id)
		}
	}
	r.writeSlowestLocked(w, s.Slowest)
	r.writeSkippedLocked(w, skipped)
	if len(slow) > 0 {
		fmt.Fprintf(w, "\nSlow tests, left to `make test-all`: %d\n", len(slow))
	}
	r.writeExcerptsLocked(w, failed, s.Excerpts)

	problems := slices.Clone(s.OtherFailures)
	for _, id := range failed {
		problems = append(problems, id.String())
	}
	for _, pkg := range r.broken {
		if !slices.ContainsFunc(failed, func(id testID) bool { return id.pkg == pkg }) {
			problems = append(problems, pkg+" did not build, or failed outside its tests")
		}
	}
	for _, id := range skipped {
		if s.Strict && !slices.Contains(s.ExpectedSkips, id.String()) {
			problems = append(problems, fmt.Sprintf("%s must not be skipped: %s", id, r.results[id].skipReason))
		}
	}
	if s.Run != "" && len(r.broken) == 0 { // a failure can keep tests from starting
		for _, pattern := range r.unmatchedLocked(s.Run) {
			problems = append(problems, "-run "+pattern+" matches no test")
		}
	}
	if len(passed) == 0 && len(problems) == 0 {
		problems = append(problems, "no test ran")
	}
	if len(problems) > 0 {
		fmt.Fprintf(w, "\nFailed:\n  %s\n", strings.Join(problems, "\n  "))
	}
	fmt.Fprintf(w, "\n%d passed, %d failed, %d skipped\n", len(passed), len(problems), len(skipped))
	return len(problems) == 0
}

// unmatchedLocked returns the alternatives that match no test. The subtests of a skipped test are
// unknown, so it leaves out the alternatives for those.
func (r *Report) unmatchedLocked(run Pattern) []string {
	var names, skipped []string
	for id, res := range r.results {
		names = append(names, id.name)
		if res.skipped() {
			skipped = append(skipped, id.name)
		}
	}
	return slices.DeleteFunc(run.Unmatched(names), func(alternative string) bool {
		return slices.ContainsFunc(skipped, func(name string) bool { return Pattern(alternative).Below(name) != "" })
	})
}

// writeSlowestLocked lists the n slowest tests. A test's time can include that of its subtests.
func (r *Report) writeSlowestLocked(w io.Writer, n int) {
	ids := slices.SortedFunc(maps.Keys(r.results), func(a, b testID) int {
		return cmp.Or(cmp.Compare(r.results[b].seconds, r.results[a].seconds), compareIDs(a, b))
	})
	ids = slices.DeleteFunc(ids, func(id testID) bool { return r.results[id].skipped() })
	if ids = ids[:min(n, len(ids))]; len(ids) > 0 {
		fmt.Fprintf(w, "\nThe %d slowest tests:\n", len(ids))
	}
	for _, id := range ids {
		fmt.Fprintf(w, "  %6.1fs  %s\n", r.results[id].seconds, id)
	}
}

// writeSkippedLocked lists the skipped tests by reason: by name if few, otherwise by package.
func (r *Report) writeSkippedLocked(w io.Writer, skipped []testID) {
	const maxNamed = 3
	byReason := map[string][]testID{}
	for _, id := range skipped {
		reason := r.results[id].skipReason
		byReason[reason] = append(byReason[reason], id)
	}
	if len(skipped) > 0 {
		fmt.Fprintf(w, "\nSkipped:\n")
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		ids := byReason[reason]
		var where []string
		for _, id := range ids {
			if len(ids) > maxNamed {
				id.name = ""
			}
			where = append(where, id.String())
		}
		fmt.Fprintf(w, "  %4d  %s\n          %s\n", len(ids), reason, strings.Join(slices.Compact(where), ", "))
	}
}
