// This file starts and stops health checks, and records their results. Package checks runs them.

package work

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/work/internal/checks"
	"github.com/cluster/cluster/agent/work/internal/redact"
	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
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
		r.goroutines.Go(func() { r.runCheck(callCtx, &rec, c, given) })
	}
}

// runCheck runs the check of a service or a container until ctx is done. given is what the checked task
// was started with, or nil if a previous agent started it.
func (r *allocRunner) runCheck(ctx context.Context, rec *allocRecord, c allocCheck, given *render.Result) {
	dirs := taskDirs(missingDriver(""), r.node.allocDir(r.id), c.owner)
	c, address := c.interpolated(rec.Alloc, r.node.self.Load(), dirs)
	var runner checks.Runner
	if c.Type == checkTypeImage {
		runner = r.containerCheck(ctx, rec, c, given)
	} else {
		runner = r.serviceCheck(ctx, rec, c, address, given)
	}
	r.runAndRecord(ctx, c, runner, func(rec allocRecord, s cluster.CheckStatus) allocRecord {
		return rec.withCheckEvent(c, cmp.Or(s.Status, cluster.CheckSuccess), now()) // "": the image has no check
	})
}

// runAndRecord connects a runner to the tasks that c checks, and runs it. apply adds a new status to
// the record.
func (r *allocRunner) runAndRecord(ctx context.Context, c allocCheck, runner checks.Runner,
	apply func(allocRecord, cluster.CheckStatus) allocRecord) {
	probe := runner.Probe
	runner.Probe = func(ctx context.Context) (string, int, string) {
		if paused, active := r.countPausedTasks(c); paused > 0 && active == 0 { // a command or TCP check could pass
			return cluster.CheckFailure, 0, "nomad: a user has paused the task"
		}
		return probe(ctx)
	}
	runner.Tasks = func(since time.Time) (int64, bool) {
		_, started := r.record().tasksOfCheck(c)
		paused, _ := r.countPausedTasks(c)
		return started, paused > 0 || r.node.volumes.WasPausedSince(r.id, since)
	}
	runner.Report = func(report checks.Report) {
		if !report.Ignored {
			r.node.history.countCheck(r.id, c, report.Passed)
		}
		r.storeCheckStatus(ctx, report.Latest)
		if report.Changed {
			r.editForCheck(ctx, func(rec allocRecord) allocRecord { return apply(rec, report.Latest) })
		}
		if report.Restart {
			r.editForCheck(ctx, func(rec allocRecord) allocRecord {
				tasks, _ := rec.tasksOfCheck(c)
				for _, i := range tasks {
					rec = rec.withCheckRestart(i, checks.FailureMessage(report.Latest), r.now())
				}
				return rec
			})
		}
	}
	runner.Run(ctx)
}

// countPausedTasks returns how many of the checked tasks a user has paused, and how many others run.
func (r *allocRunner) countPausedTasks(c allocCheck) (paused, active int) {
	rec := r.record()
	tasks, _ := rec.tasksOfCheck(c)
	for _, i := range tasks {
		if t := &rec.Tasks[i]; r.node.volumes.IsFrozenByUser(taskID(r.id, t.Name, t.Attempt)) {
			paused++
		} else if t.Stage == stageRunning {
			active++
		}
	}
	return paused, active
}

// editForCheck changes the record, unless the check with this context has been stopped.
func (r *allocRunner) editForCheck(ctx context.Context, edit func(allocRecord) allocRecord) {
	r.post(ctx, func() {
		if ctx.Err() == nil {
			r.setRecord(edit(r.rec), persistWrite)
		}
	})
}

// serviceCheck publishes the initial status of a service's check, and returns its runner. A new check
// whose initial status is passing first waits one interval.
func (r *allocRunner) serviceCheck(ctx context.Context, rec *allocRecord, c allocCheck, address string,
	given *render.Result) checks.Runner {
	status := cmp.Or(rec.Checks[c.id], checks.InitialStatus(&c.Check))
	runner := checks.Runner{Policy: checks.NewService(&c.Check, status), Timeout: c.Timeout,
		Status: c.initialStatus(rec.Alloc.TaskGroup, status)}
	r.storeCheckStatus(ctx, runner.Status)
	runner.Probe = func(ctx context.Context) (string, int, string) {
		status, code, output := r.node.probe(ctx, c.Check, address)
		return status, code, output + checks.PortHint(rec.Alloc, c.portLabel, output)
	}
	if c.Type == cluster.CheckScript {
		runner.Probe = r.scriptProber(ctx, rec, c, given)
	}
	if rec.Checks[c.id] == "" && checks.IsDiscoverable(status) {
		r.editForCheck(ctx, func(rec allocRecord) allocRecord { return rec.withCheckResult(c.id, status) })
		runner.Delay = c.Interval
	}
	return runner
}

// containerCheck returns the runner for a container's own health check. It polls the driver, unless
// that leaves the check to the node.
func (r *allocRunner) containerCheck(ctx context.Context, rec *allocRecord, c allocCheck,
	given *render.Result) checks.Runner {
	i := slices.IndexFunc(rec.Tasks, func(t taskRecord) bool { return t.Name == c.task })
	spec, id := rec.spec(i), taskID(r.id, c.task, rec.Tasks[i].Attempt)
	config, secrets := spec.Config, redact.Redactor(nil)
	if spec.ConfiguresHealthcheck() {
		setup, _ := r.setupForCheck(ctx, rec, i, given) // the script prober reports the error
		config, _ = setup.scope.InterpolateValue(spec.Config).(map[string]any)
		secrets = setup.redactor
	}
	d, status, startInterval := r.driver(spec), cmp.Or(rec.Checks[c.id], cluster.CheckPending), c.Interval
	if c.required {
		startInterval = time.Second
	}
	runner := checks.Runner{Policy: checks.NewPolledContainer(status, c.Interval, startInterval), Timeout: c.Timeout,
		Probe: checks.DriverProber(d, id, status).Redacted(secrets), Status: c.initialStatus(rec.Alloc.TaskGroup, status)}
	checker, ok := d.(driver.HealthChecker)
	if !ok {
		return runner
	}
	script, grace := checker.HealthCheck(id, spec.Driver, config)
	if script == nil {
		return runner
	}
	c.Check, startInterval = *script, script.Interval
	if p, ok := d.(driver.StartIntervalProvider); ok {
		startInterval = p.StartInterval(id, spec.Driver, config)
	}
	r.storeCheckStatus(ctx, runner.Status)
	runner.Policy = checks.NewContainer(c.Check, status, startInterval, rec.Tasks[i].Since+int64(grace))
	runner.Probe, runner.Timeout = r.scriptProber(ctx, rec, c, given).Redacted(secrets), c.Timeout
	return runner
}

// scriptProber returns a prober that runs the check's command in its task.
func (r *allocRunner) scriptProber(ctx context.Context, rec *allocRecord, c allocCheck,
	given *render.Result) checks.Prober {
	i := slices.IndexFunc(rec.Tasks, func(t taskRecord) bool { return t.Name == c.task })
	if i < 0 {
		return checks.Failed(cluster.CheckFailure, errors.New("the check does not specify a task to run its command in"))
	}
	setup, err := r.setupForCheck(ctx, rec, i, given)
	if err != nil {
		return checks.Failed(cluster.CheckFailure, err)
	}
	args := append([]string{c.Command}, c.Args...)
	if c.serviceBit == noService { // an image's command is not interpolated
		return setup.checkCommand(args, c.Timeout).ForContainer
	}
	args, _ = setup.scope.InterpolateValue(args).([]string)
	return setup.checkCommand(args, c.Timeout).ForService
}

// setupForCheck is setupForExec, with the cached values if given is nil.
func (r *allocRunner) setupForCheck(ctx context.Context, rec *allocRecord, i int,
	given *render.Result) (*taskSetup, error) {
	if given == nil {
		given = &render.Result{Given: r.cachedValues(ctx, rec, i)}
	}
	return r.setupForExec(ctx, rec, i, given.Given)
}

func (s *taskSetup) checkCommand(args []string, timeout time.Duration) checks.Command {
	return checks.Command{Args: args, Timeout: timeout, Exec: s.exec, Redactor: s.redactor}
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
