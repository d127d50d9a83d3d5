// This file has the policy of a container's own health check (HEALTHCHECK).

package checks

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// Container derives a container's health with Docker's rules. While it is starting, failures of the
// extra runs do not count. A paused container that fails is starting again, instead of unhealthy.
type Container struct {
	interval      time.Duration
	startInterval time.Duration // the longest pause between extra runs
	retries       int           // consecutive failures that make it unhealthy

	status   string        // cluster.CheckPending while it is starting
	failures int           // consecutive failures that counted
	excused  int           // failures while paused, since the last success
	due      int64         // time of the next regular run; 0 if there is none before the first result
	pause    time.Duration // before the latest extra run
}

// NewContainer returns the policy for a command that the node runs. status is the last known one, and
// the start period ends at graceEnd.
func NewContainer(c cluster.Check, status string, startInterval time.Duration, graceEnd int64) *Container {
	return &Container{interval: c.Interval, startInterval: min(c.Interval, startInterval),
		retries: c.FailuresBeforeCritical, status: status, due: graceEnd, pause: minCommandPause}
}

// NewPolledContainer returns the policy for a [DriverProber], whose driver counts the retries itself.
func NewPolledContainer(status string, interval, startInterval time.Duration) *Container {
	return &Container{interval: interval, startInterval: startInterval, retries: 1, status: status, pause: minNetworkPause}
}

// Observe implements [Policy].
func (c *Container) Observe(r Result) Verdict {
	starting := c.status == cluster.CheckPending
	switch {
	case r.Status == "":
		return Verdict{Ignored: true}
	case r.Status == cluster.CheckSuccess:
		c.status, c.failures, c.excused = r.Status, 0, 0
	case starting && (r.Start < c.due || c.due == 0 && r.Status == cluster.CheckPending):
		c.pause = timeutil.Backoff{Max: c.startInterval}.Next(c.pause)
		return Verdict{Status: c.status, Wait: c.wait(r.End)}
	case r.Paused:
		c.excused++
		if c.status == cluster.CheckSuccess && c.failures+c.excused >= c.retries {
			c.status = cluster.CheckPending
		}
	default:
		c.failures++
		if c.failures >= c.retries {
			c.status = r.Status
		}
	}
	c.due = r.End + int64(alignInterval(r.End, c.interval))
	return Verdict{Status: c.status, Wait: c.wait(r.End)}
}

// wait returns the time until the next run.
func (c *Container) wait(now int64) time.Duration {
	regular := time.Duration(c.due - now)
	if c.status == cluster.CheckPending && (c.due == 0 || c.pause < regular) {
		return c.pause
	}
	return regular
}
