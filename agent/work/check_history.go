package work

import "github.com/cluster/cluster/cluster"

// checkHistory counts the consecutive results of a health check and derives its status.
type checkHistory struct {
	status       string // the effective status, which may lag behind the latest result
	passes       int    // consecutive results that were not failures
	failures     int    // consecutive failures
	failingSince int64  // since when failures count for check_restart; 0 if there are none
}

// withResult adds one result. The status changes once success_before_passing or
// failures_before_critical consecutive results agree. Fewer failures can turn a passing check into
// a warning, but never improve a status.
func (h checkHistory) withResult(c *cluster.Check, status string) checkHistory {
	if status != cluster.CheckFailure {
		h.passes, h.failures = h.passes+1, 0
		if h.passes >= c.SuccessBeforePassing {
			h.status = status
		}
		return h
	}
	h.passes, h.failures = 0, h.failures+1
	switch {
	case h.failures >= c.FailuresBeforeCritical:
		h.status = cluster.CheckFailure
	case c.FailuresBeforeWarning > 0 && h.failures >= c.FailuresBeforeWarning && h.status == cluster.CheckSuccess:
		h.status = cluster.CheckWarning
	}
	return h
}

// shouldRestart returns the updated history and reports whether check_restart fires: after the
// grace period, which ends at the time grace, the check has not passed for limit intervals.
func (h checkHistory) shouldRestart(c *cluster.Check, grace, now int64) (checkHistory, bool) {
	rule := c.CheckRestart
	if rule == nil || rule.Limit <= 0 || h.status == cluster.CheckPending || h.status == cluster.CheckSuccess ||
		h.status == cluster.CheckWarning && rule.IgnoreWarnings {
		h.failingSince = 0
		return h, false
	}
	if now < grace {
		return h, false
	}
	if h.failingSince == 0 {
		h.failingSince = now
	}
	if (now-h.failingSince+int64(checkTick))/int64(max(c.Interval, 1)) < int64(rule.Limit-1) { // see alignInterval
		return h, false
	}
	h.failingSince = 0 // the restarted task begins a new count
	return h, true
}

// initialCheckStatus returns the status of a check before its first result.
func initialCheckStatus(status string) string {
	switch status {
	case "passing":
		return cluster.CheckSuccess
	case "warning":
		return cluster.CheckWarning
	}
	return cluster.CheckPending
}

// isDiscoverable reports whether service discovery returns a service whose check has this status.
func isDiscoverable(status string) bool {
	return status == cluster.CheckSuccess || status == cluster.CheckWarning
}
