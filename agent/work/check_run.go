// This file schedules health checks and records their results.

package work

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// syncChecks starts and stops check goroutines to match the active checks.
func (r *allocRunner) syncChecks(ctx context.Context) {
	if len(r.checkCancels) == 0 && r.rec.Status == cluster.ClientPending {
		return
	}
	due := map[string]allocCheck{}
	for _, c := range r.rec.activeChecks() {
		due[c.id] = c
	}
	for id, cancel := range r.checkCancels {
		if _, ok := due[id]; !ok {
			cancel()
			delete(r.checkCancels, id)
			r.mu.Lock()
			delete(r.checkResults, id)
			r.mu.Unlock()
		}
	}
	for id, c := range due {
		if r.checkCancels[id] != nil {
			continue
		}
		callCtx, cancel := context.WithCancel(ctx)
		r.checkCancels[id] = cancel
		rec, given := r.rec, r.rendered[c.task]
		r.goroutines.Go(func() { r.runCheck(callCtx, rec, c, given) })
	}
}

// runCheck runs one health check until ctx is done: immediately, and then at its interval. Until
// the first pass it probes more often, so that a service that starts quickly is discovered quickly.
// A check whose initial status is passing first waits one interval. given is what the checked task
// was started with, or nil if that is unknown.
func (r *allocRunner) runCheck(ctx context.Context, rec allocRecord, c allocCheck, given *render.Result) {
	dirs := r.node.allocDir(r.id)
	c, address := c.interpolated(rec.Alloc, r.node.self.Load(), taskDirs(missingDriver(""), dirs, c.owner))
	if c.Type == checkTypeImage {
		r.runContainerCheck(ctx, &rec, c, given)
		return
	}
	history := checkHistory{status: rec.Checks[c.id]}
	first := history.status == ""
	if first {
		history.status = initialCheckStatus(c.InitialStatus)
	}
	status := c.initialStatus(rec.Alloc.TaskGroup, history.status)
	r.storeCheckStatus(ctx, status)
	probeOnce, pause, passed := r.newProber(ctx, &rec, c, address, given), 50*time.Millisecond, isDiscoverable(history.status)
	if c.Type == cluster.CheckScript { // scripts are more expensive
		pause *= 5
	}
	if first && passed {
		r.recordCheckResult(ctx, c, history.status)
		timeutil.Sleep(ctx, c.Interval)
	}
	for ctx.Err() == nil {
		probeCtx, cancel := context.WithTimeout(ctx, c.Timeout)
		var result string
		result, status.StatusCode, status.Output = probeOnce(probeCtx)
		cancel()
		if ctx.Err() != nil {
			return
		}
		r.node.history.countCheck(r.id, c, isDiscoverable(result))
		before, changed := history.status, status.Timestamp == 0
		history = history.withResult(&c.Check, result)
		status.Status, status.Timestamp = history.status, time.Now().Unix()
		r.storeCheckStatus(ctx, status)
		if changed || history.status != before {
			r.recordCheckResult(ctx, c, history.status)
		}
		history = r.applyCheckRestart(ctx, c, history, status)
		passed = passed || isDiscoverable(result)
		wait := alignInterval(now(), c.Interval)
		if !passed {
			pause = min(2*pause, c.Interval)
			wait = pause
		}
		timeutil.Sleep(ctx, wait)
	}
}

// checkTick is the grid that check times are aligned to. Waking up separately for each of hundreds
// of checks costs several times as much as running them.
const checkTick = 100 * time.Millisecond

// alignInterval shortens the interval so that it ends on a checkTick. This also keeps response
// times from accumulating as drift.
func alignInterval(now int64, interval time.Duration) time.Duration {
	if interval < 10*checkTick {
		return interval
	}
	return interval - time.Duration((now+int64(interval))%int64(checkTick))
}

// newProber returns the prober for the check's type.
func (r *allocRunner) newProber(ctx context.Context, rec *allocRecord, c allocCheck, address string, given *render.Result) prober {
	if c.Type == cluster.CheckScript {
		return r.scriptProber(ctx, rec, c, given)
	}
	return func(ctx context.Context) (string, int, string) {
		status, code, output := r.node.probe(ctx, c.Check, address)
		return status, code, output + portHint(rec.Alloc, c.portLabel, output)
	}
}

// portHint returns a hint to append to a connection error, naming the container port. A wrong port
// mapping otherwise shows only as a broken connection.
func portHint(a *cluster.Allocation, label, output string) string {
	broken := slices.ContainsFunc([]string{"connection reset by peer", "connection refused", "EOF"}, func(end string) bool { return strings.HasSuffix(output, end) })
	i := slices.IndexFunc(a.Ports, func(p cluster.AllocatedPort) bool { return p.Label == label && p.To > 0 })
	if i < 0 || a.Group().Listens() || !broken || !strings.HasPrefix(output, "nomad: ") { // without the prefix, the output is the task's own
		return ""
	}
	return fmt.Sprintf(": does the task listen on container port %d, which port %q maps to?", a.Ports[i].To, label)
}

// recordCheckResult stores the status of a check, unless the check has been stopped.
func (r *allocRunner) recordCheckResult(ctx context.Context, c allocCheck, status string) {
	r.post(ctx, func() {
		if ctx.Err() == nil {
			r.setRecord(r.rec.withCheckEvent(c, status, now()), persistWrite)
		}
	})
}

// applyCheckRestart restarts the checked tasks if check_restart fires, and returns the updated
// history.
func (r *allocRunner) applyCheckRestart(ctx context.Context, c allocCheck, history checkHistory, status cluster.CheckStatus) checkHistory {
	if c.CheckRestart == nil {
		return history
	}
	if r.node.volumes.WasPausedSince(r.id, time.Now().Add(-c.Timeout)) { // a frozen task cannot pass
		history.failingSince = 0
		return history
	}
	_, since := r.record().tasksOfCheck(c)
	history, restart := history.shouldRestart(&c.Check, since+int64(c.CheckRestart.Grace), now())
	if restart {
		r.post(ctx, func() {
			tasks, _ := r.rec.tasksOfCheck(c)
			for _, i := range tasks {
				r.setRecord(r.rec.withCheckRestart(i, checkFailureMessage(c, status), now()), persistWrite)
			}
		})
	}
	return history
}

// checkFailureMessage describes a failing check in one line.
func checkFailureMessage(c allocCheck, s cluster.CheckStatus) string {
	text := fmt.Sprintf("Check %q of service %q is failing", s.Check, s.Service)
	if s.StatusCode != 0 {
		return fmt.Sprintf("%s: status code %d", text, s.StatusCode)
	}
	if reason, isOurs := strings.CutPrefix(s.Output, "nomad: "); isOurs { // the task's own output may be long or secret
		return text + ": " + reason
	}
	return text
}

func (r *allocRunner) storeCheckStatus(ctx context.Context, s cluster.CheckStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if ctx.Err() == nil {
		r.checkResults[s.ID] = s
	}
}

// checkStatuses returns the latest results of the active checks, omitting images without a health
// check, and the status of each probe whose task can still run. A container counts as having a health
// check until its driver has said otherwise.
func (r *allocRunner) checkStatuses() map[string]cluster.CheckStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make(map[string]cluster.CheckStatus, len(r.checkResults))
	for id, s := range r.checkResults {
		if s.Status != "" {
			all[id] = s
		}
	}
	rec := r.record()
	for _, c := range rec.activeChecks() {
		if _, known := r.checkResults[c.id]; !known && c.Type == checkTypeImage {
			all[c.id] = c.initialStatus(rec.Alloc.TaskGroup, cmp.Or(rec.Checks[c.id], cluster.CheckPending))
		}
	}
	for _, p := range rec.probes() {
		if id := rec.probeID(p); rec.Tasks[p.task].State != cluster.TaskDead {
			all[id] = rec.probeStatus(p, all[id])
		} else {
			delete(all, id)
		}
	}
	return all
}
