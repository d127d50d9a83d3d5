// This file runs the startup, readiness and liveness probes of tasks.

package work

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

// syncProbes starts and stops probe goroutines to match the record. A result is kept until its task exits.
func (r *allocRunner) syncProbes(ctx context.Context) {
	for _, p := range r.rec.probes() {
		id := r.rec.probeID(p)
		switch cancel, due := r.probeCancels[id], r.rec.isProbing(p); {
		case due && cancel == nil:
			probeCtx, cancel := context.WithCancel(ctx)
			r.probeCancels[id] = cancel
			rec, given := r.rec, r.rendered[r.rec.Tasks[p.task].Name]
			r.goroutines.Go(func() { r.runProbe(probeCtx, &rec, p, given) })
		case !due && cancel != nil:
			cancel()
			delete(r.probeCancels, id)
		}
		if r.rec.Tasks[p.task].Stage != stageRunning {
			r.mu.Lock()
			delete(r.checkResults, id)
			r.mu.Unlock()
		}
	}
}

// runProbe tests a task until ctx is done. given is what the task was started with, or nil if a previous
// agent started it.
func (r *allocRunner) runProbe(ctx context.Context, rec *allocRecord, p taskProbe, given *render.Result) {
	t := rec.Tasks[p.task]
	if delay := min(time.Duration(t.Since-now())+p.InitialDelay, p.InitialDelay); delay > 0 && !timeutil.Sleep(ctx, delay) {
		return
	}
	test, history := r.newTaskProber(ctx, rec, p, given), newProbeHistory(p, rec.passesProbe(p), now())
	status := cluster.CheckStatus{ID: rec.probeID(p)}
	for regular := false; ; {
		start := time.Now()
		testCtx, cancel := context.WithTimeout(ctx, p.Timeout)
		var result string
		result, status.StatusCode, status.Output = test(testCtx)
		cancel()
		if ctx.Err() != nil {
			return
		}
		if result == cluster.CheckFailure && p.name != cluster.ReadinessProbe && r.wasFrozenSince(t, start) {
			result = cluster.CheckPending
		}
		if regular || result == cluster.CheckSuccess {
			r.node.history.countCheck(r.id, allocCheck{task: t.Name, Check: cluster.Check{Name: p.name}}, result == cluster.CheckSuccess)
		}
		before := history.status
		history = history.withResult(p, result, regular, start.UnixNano())
		status.Status, status.Timestamp = history.status, time.Now().Unix()
		r.storeCheckStatus(ctx, status)
		if history.status != before {
			r.recordProbeStatus(ctx, p, status)
		}
		var wait time.Duration
		if wait, regular = history.next(p, now()); wait > 0 && !timeutil.Sleep(ctx, wait) {
			return
		}
	}
}

// wasFrozenSince reports whether a backup or a user has paused the task, so that it could not respond.
func (r *allocRunner) wasFrozenSince(t taskRecord, since time.Time) bool {
	return r.node.volumes.WasPausedSince(r.id, since) || r.node.volumes.IsFrozenByUser(taskID(r.id, t.Name, t.Attempt))
}

// recordProbeStatus applies a probe's new status, unless the probe has been stopped.
func (r *allocRunner) recordProbeStatus(ctx context.Context, p taskProbe, s cluster.CheckStatus) {
	output := outputSummary(strings.TrimPrefix(s.Output, "nomad: "))
	if s.StatusCode != 0 { // the body may be long or secret
		output = fmt.Sprintf("status code %d", s.StatusCode)
	}
	r.post(ctx, func() {
		if ctx.Err() == nil {
			r.setRecord(r.rec.withProbeStatus(p, s.Status, output, now()), persistWrite)
		}
	})
}

// newTaskProber returns the prober for the probe's type. Its output is redacted. Its status is
// cluster.CheckPending if the driver could not run a command, which is not the task's failure.
func (r *allocRunner) newTaskProber(ctx context.Context, rec *allocRecord, p taskProbe, given *render.Result) prober {
	if given == nil {
		given = &render.Result{Given: r.cachedValues(ctx, rec, p.task)}
	}
	s, setupErr := r.setupForExec(ctx, rec, p.task, given.Given)
	if p.Type != cluster.ProbeExec {
		check := cluster.Check{Type: p.Type, Protocol: p.Protocol, Path: s.scope.Interpolate(p.Path),
			GRPCService: s.scope.Interpolate(p.GRPCService), Header: interpolateHeader(s.scope, p.Header)}
		return func(ctx context.Context) (string, int, string) {
			address, err := r.taskAddress(p.task, p.Port)
			if err != nil {
				return cluster.CheckFailure, 0, "nomad: " + err.Error()
			}
			status, code, output := r.node.probeTask(ctx, check, address)
			return status, code, s.redactor.Text(output)
		}
	}
	command := append([]string{p.Command}, p.Args...)
	for i, word := range command {
		command[i] = s.scope.Interpolate(word)
	}
	return func(ctx context.Context) (string, int, string) {
		if setupErr != nil {
			return cluster.CheckPending, 0, "nomad: " + s.redactor.Err(setupErr).Error()
		}
		exit, output, err := s.runScript(ctx, command, p.Timeout)
		switch {
		case errors.Is(err, driver.ErrInvalid), err != nil && ctx.Err() != nil:
			return cluster.CheckFailure, 0, "nomad: " + err.Error()
		case err != nil:
			return cluster.CheckPending, 0, "nomad: " + err.Error()
		case exit.Successful():
			return cluster.CheckSuccess, 0, s.redactor.Text(output)
		}
		return cluster.CheckFailure, 0, s.redactor.Text(output)
	}
}

// taskAddress returns where this node reaches a port of the i-th task.
func (r *allocRunner) taskAddress(i, port int) (string, error) {
	rec := r.record()
	host, port := rec.Alloc.AddressOfTask(rec.spec(i), port, r.node.self.Load())
	if host == "" {
		return "", errors.New("the allocation has no address")
	}
	return net.JoinHostPort(host, strconv.Itoa(port)), nil
}
