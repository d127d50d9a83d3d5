// This file records and describes the results of tests, and decides when the next is due.

package testrestore

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/bytesize"
)

// firstRetry is the delay after a scheduled test that did not pass. It doubles up to the policy's interval.
const firstRetry = time.Hour

// Due returns when the policy wants the volume's next test, or zero if it wants none. An encrypted archive
// needs an identity, which only a request has.
func Due(p cluster.BackupPolicy, h cluster.BackupHistory, now time.Time) time.Time {
	if p.TestEvery == 0 || h.Newest == nil || h.Newest.Encrypted() {
		return time.Time{}
	}
	var last int64
	delay := p.TestEvery
	if tests := h.Tests; tests.Attempts > 0 {
		last, delay = tests.AttemptTime, min(delay, firstRetry<<min(tests.Attempts-1, 16))
	} else if tests.Passed != nil {
		last = tests.Passed.At
	}
	if last == 0 || time.Unix(0, last).Sub(now) > firstRetry { // a wrong clock must not end the tests
		return now
	}
	return time.Unix(0, last).Add(delay)
}

// Record returns the state after a test. An older backup that passes says nothing about one that failed.
// fallback is set if a full test could only read the backup. That clears only a failure to read one.
func Record(tests cluster.BackupTests, r cluster.BackupTestResult, fallback bool) cluster.BackupTests {
	switch failed := tests.Failed; {
	case r.Error != "":
		if failed != nil { // a failure in an earlier step must not hide that the later one has yet to pass
			r.Scope = cmp.Or(r.Scope, failed.Scope)
		}
		tests.Failed = &r
	case failed != nil && (r.BackupAt < failed.BackupAt && failed.BackupAt <= r.At || fallback && failed.Scope != ""):
		tests.Passed = &r
	default:
		tests = cluster.BackupTests{Passed: &r}
	}
	return tests
}

// Describe says what a test that passed has checked, and what it has not.
func Describe(r *cluster.BackupTestResult) string {
	size := bytesize.Format(r.Bytes)
	if len(r.Volumes) > 1 {
		size += " of " + strings.Join(r.Volumes, " and ")
	}
	restored := fmt.Sprintf("restored %s in %s", size, Round(r.RestoreTime))
	switch {
	case r.Scope == cluster.TestedSample:
		return fmt.Sprintf("only a sample was read: %d of %d files, %s", r.SampleFiles, r.Files, size)
	case r.Scope == cluster.TestedRead:
		return fmt.Sprintf("read and verified %s; nothing was restored", size)
	case r.Scope == cluster.TestedFiles:
		return restored + "; no service was started"
	case len(r.Checks) == 0:
		return fmt.Sprintf("%s; a copy of %s ran for %s, but has no health check", restored, r.Job, minHealthyTime)
	}
	return fmt.Sprintf("%s; a copy of %s started and passed: %s", restored, r.Job, strings.Join(r.Checks, ", "))
}

// Round rounds a duration for display.
func Round(d time.Duration) time.Duration {
	if d < 10*time.Second {
		return max(d.Round(10*time.Millisecond), 10*time.Millisecond)
	}
	return d.Round(time.Second)
}
