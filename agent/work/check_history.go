package work

import "github.com/cluster/cluster/cluster"

// checkHistory is what the answers to a check have come to.
type checkHistory struct {
	status       string // that counts, which may lag behind the newest answer
	passes       int    // answers in a row that did not fail
	failures     int    // … that failed
	failingSince int64  // since when failures count for check_restart; 0: there are none
}

// withResult is the answers after one more: a check passes, or fails, when it was answered so as often in a row as it asks for. A failure on the way
// there may take a check that passes to a warning, and makes no other better.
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

// shouldRestart is the answers now, and whether they restart what is checked: after the grace, which ends at a time, the check has not passed for as
// long as it takes to ask as often as the limit says.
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
	if (now-h.failingSince+int64(checkTick))/int64(max(c.Interval, 1)) < int64(rule.Limit-1) { // see together
		return h, false
	}
	h.failingSince = 0 // what follows is another start
	return h, true
}

// initialCheckStatus is how a check stands before its first answer.
func initialCheckStatus(status string) string {
	switch status {
	case "passing":
		return cluster.CheckSuccess
	case "warning":
		return cluster.CheckWarning
	}
	return cluster.CheckPending
}

// isDiscoverable reports whether a service is found by its name while a check of it stands so.
func isDiscoverable(status string) bool {
	return status == cluster.CheckSuccess || status == cluster.CheckWarning
}
