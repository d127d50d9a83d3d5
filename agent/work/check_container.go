// This file runs or polls a container's own health check (HEALTHCHECK), with Docker's semantics.

package work

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/work/internal/redact"
	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

// containerHealth derives a container's health from the results of its check, and schedules that.
// Until the first success the check also runs between its regular times, so that a container that
// starts quickly is ready quickly. Failures of those extra runs do not count.
type containerHealth struct {
	interval      time.Duration
	startInterval time.Duration // the longest pause between extra runs
	retries       int           // consecutive failures that make it unhealthy

	status   string        // cluster.CheckPending while it is starting
	failures int           // consecutive failures that counted
	due      int64         // time of the next regular run; 0 if there is none before the first result
	pause    time.Duration // before the latest extra run
}

// withResult adds the result of a run that took from start to end.
func (h containerHealth) withResult(result string, start, end int64) containerHealth {
	switch {
	case result == cluster.CheckSuccess:
		h.status, h.failures = result, 0
	case h.status == cluster.CheckPending && (result == cluster.CheckPending || start < h.due):
		h.pause = min(2*h.pause, h.startInterval)
		return h
	default:
		if h.failures++; h.failures >= h.retries {
			h.status = result
		}
	}
	h.due = end + int64(alignInterval(end, h.interval))
	return h
}

// wait returns the time until the next run.
func (h containerHealth) wait(now int64) time.Duration {
	regular := time.Duration(h.due - now)
	if h.status == cluster.CheckPending && (h.due == 0 || h.pause < regular) {
		return h.pause
	}
	return regular
}

// runContainerCheck follows the health of the check's task until ctx is done. given is what the task
// was started with, or nil if that is unknown.
func (r *allocRunner) runContainerCheck(ctx context.Context, rec *allocRecord, c allocCheck, given *render.Result) {
	i := slices.IndexFunc(rec.Tasks, func(t taskRecord) bool { return t.Name == c.task })
	config, redactor := r.healthCheckConfig(ctx, rec, i, given)
	spec, id := rec.spec(i), taskID(r.id, c.task, rec.Tasks[i].Attempt)
	d := r.driver(spec)

	// By default, poll a driver that runs the check and counts the retries itself.
	health := containerHealth{interval: c.Interval, startInterval: c.Interval, retries: 1, pause: 50 * time.Millisecond,
		status: cmp.Or(rec.Checks[c.id], cluster.CheckPending)}
	if c.required {
		health.startInterval = time.Second
	}
	status, probeOnce := c.initialStatus(rec.Alloc.TaskGroup, health.status), driverProber(d, id, health.status)
	if checker, ok := d.(driver.HealthChecker); ok {
		if script, grace := checker.HealthCheck(id, spec.Driver, config); script != nil {
			script.Name = c.Name
			c.Check = *script
			health.interval, health.startInterval, health.retries = c.Interval, c.Interval, c.FailuresBeforeCritical
			health.due, health.pause = rec.Tasks[i].Since+int64(grace), 250*time.Millisecond
			if p, ok := d.(driver.StartIntervalProvider); ok {
				health.startInterval = min(c.Interval, p.StartInterval(id, spec.Driver, config))
			}
			r.storeCheckStatus(ctx, status)
			probeOnce = r.scriptProber(ctx, rec, c, given)
		}
	}
	for ctx.Err() == nil {
		start := now()
		probeCtx, cancel := context.WithTimeout(ctx, c.Timeout)
		result, _, output := probeOnce(probeCtx)
		cancel()
		if ctx.Err() != nil {
			return
		}
		if result == "" { // the task has no health check
			status.Status, status.Timestamp = "", time.Now().Unix()
			r.storeCheckStatus(ctx, status)
			r.recordCheckResult(ctx, c, cluster.CheckSuccess)
			return
		}
		r.node.history.countCheck(r.id, c, isDiscoverable(result))
		health = health.withResult(result, start, now())
		changed := status.Timestamp == 0 || status.Status != health.status
		status.Status, status.Output, status.Timestamp = health.status, redactor.Text(output), time.Now().Unix()
		r.storeCheckStatus(ctx, status)
		if changed {
			r.recordCheckResult(ctx, c, health.status)
		}
		timeutil.Sleep(ctx, health.wait(now()))
	}
}

// healthCheckConfig returns the i-th task's driver config, interpolated if it configures the health
// check, and the redactor for the secrets that the check can then contain.
func (r *allocRunner) healthCheckConfig(ctx context.Context, rec *allocRecord, i int, given *render.Result) (map[string]any, redact.Redactor) {
	spec := rec.spec(i)
	if !spec.ConfiguresHealthcheck() {
		return spec.Config, nil
	}
	if given == nil { // a previous agent started the task
		given = &render.Result{Given: r.cachedValues(ctx, rec, i)}
	}
	p, _ := r.setupForExec(ctx, rec, i, given.Given) // the script prober reports the error
	config, _ := p.scope.InterpolateValue(spec.Config).(map[string]any)
	return config, p.redactor
}

// driverProber gets a task's health from its driver. The status "" means that the task has no health
// check. last is the status to report while the driver does not respond.
func driverProber(d driver.Driver, id, last string) prober {
	examiner, ok := d.(driver.HealthReporter)
	return func(ctx context.Context) (string, int, string) {
		if !ok {
			return "", 0, ""
		}
		found, err := examiner.Examine(ctx, id)
		if err != nil { // a driver error says nothing about the task
			return last, 0, "nomad: " + err.Error()
		}
		last = found.Status
		return last, 0, found.Output
	}
}
