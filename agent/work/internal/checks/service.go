// This file has the policy of a service's check, with check_restart.

package checks

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// Service counts the consecutive results of a service's check, and derives its status.
type Service struct {
	check *cluster.Check

	status       string        // the effective status, which may lag behind the latest result
	passes       int           // consecutive results that were not failures
	failures     int           // consecutive failures
	failingSince int64         // since when failures count for check_restart; 0 if there are none
	excused      bool          // the latest run that did not succeed was of a paused task
	pause        time.Duration // before the latest extra run; 0 after the first pass
}

// NewService returns the policy for a check with the last known status, or its [InitialStatus].
func NewService(c *cluster.Check, status string) *Service {
	s := &Service{check: c, status: status}
	switch {
	case IsDiscoverable(status):
	case c.Type == cluster.CheckScript:
		s.pause = minCommandPause
	default:
		s.pause = minNetworkPause
	}
	return s
}

// InitialStatus returns the status of a check before its first result.
func InitialStatus(c *cluster.Check) string {
	switch c.InitialStatus {
	case "passing":
		return cluster.CheckSuccess
	case "warning":
		return cluster.CheckWarning
	}
	return cluster.CheckPending
}

// Observe implements [Policy].
func (s *Service) Observe(r Result) Verdict {
	s.count(r.Status)
	if r.Status != cluster.CheckSuccess {
		s.excused = r.Paused
	}
	wait := alignInterval(r.End, s.check.Interval)
	if IsDiscoverable(r.Status) {
		s.pause = 0
	} else if s.pause > 0 {
		s.pause = timeutil.Backoff{Max: s.check.Interval}.Next(s.pause)
		wait = s.pause
	}
	return Verdict{Status: s.status, Wait: wait, Restart: s.shouldRestart(r.TaskStarted, r.End)}
}

// count adds one result. The status changes once success_before_passing or failures_before_critical
// consecutive results agree. Fewer failures can turn a passing check into a warning, but never improve
// a status.
func (s *Service) count(result string) {
	if result != cluster.CheckFailure {
		s.passes, s.failures = s.passes+1, 0
		if s.passes >= s.check.SuccessBeforePassing {
			s.status = result
		}
		return
	}
	s.passes, s.failures = 0, s.failures+1
	switch warnAt := s.check.FailuresBeforeWarning; {
	case s.failures >= s.check.FailuresBeforeCritical:
		s.status = cluster.CheckFailure
	case warnAt > 0 && s.failures >= warnAt && s.status == cluster.CheckSuccess:
		s.status = cluster.CheckWarning
	}
}

// shouldRestart reports whether check_restart fires: after the grace period, the check has not passed
// for limit intervals.
func (s *Service) shouldRestart(taskStarted, now int64) bool {
	rule := s.check.CheckRestart
	if rule == nil || rule.Limit <= 0 || s.excused || s.status == cluster.CheckPending ||
		s.status == cluster.CheckSuccess || s.status == cluster.CheckWarning && rule.IgnoreWarnings {
		s.failingSince = 0
		return false
	}
	if now < taskStarted+int64(rule.Grace) {
		return false
	}
	if s.failingSince == 0 {
		s.failingSince = now
	}
	if (now-s.failingSince+int64(tick))/int64(max(s.check.Interval, 1)) < int64(rule.Limit-1) { // see alignInterval
		return false
	}
	s.failingSince = 0 // the restarted task begins a new count
	return true
}
