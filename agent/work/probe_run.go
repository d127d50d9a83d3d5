// This file starts and stops the startup, readiness and liveness probes of tasks.

package work

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/work/internal/checks"
	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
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
	delay := max(0, min(time.Duration(t.Since-now())+p.InitialDelay, p.InitialDelay))
	runner := checks.Runner{Policy: checks.NewProbe(p.name, p.Probe, rec.passesProbe(p), now()+int64(delay)),
		Probe: r.taskProber(ctx, rec, p, given), Delay: delay, Timeout: p.Timeout,
		Status: cluster.CheckStatus{ID: rec.probeID(p)}}
	c := allocCheck{task: t.Name, Check: cluster.Check{Name: p.name}}
	r.runAndRecord(ctx, c, runner, func(rec allocRecord, s cluster.CheckStatus) allocRecord {
		output := outputSummary(strings.TrimPrefix(s.Output, "nomad: "))
		if s.StatusCode != 0 { // the body may be long or secret
			output = fmt.Sprintf("status code %d", s.StatusCode)
		}
		return rec.withProbeStatus(p, s.Status, output, r.now())
	})
}

// taskProber returns the prober for the probe's type. Its output is redacted.
func (r *allocRunner) taskProber(ctx context.Context, rec *allocRecord, p taskProbe,
	given *render.Result) checks.Prober {
	s, err := r.setupForCheck(ctx, rec, p.task, given)
	if p.Type == cluster.ProbeExec {
		if err != nil {
			return checks.Failed(cluster.CheckPending, s.redactor.Err(err))
		}
		args, _ := s.scope.InterpolateValue(append([]string{p.Command}, p.Args...)).([]string)
		return checks.Prober(s.checkCommand(args, p.Timeout).ForProbe).Redacted(s.redactor)
	}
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

// taskAddress returns where this node reaches a port of the i-th task.
func (r *allocRunner) taskAddress(i, port int) (string, error) {
	rec := r.record()
	host, port := rec.Alloc.AddressOfTask(rec.spec(i), port, r.node.self.Load())
	if host == "" {
		return "", errors.New("the allocation has no address")
	}
	return net.JoinHostPort(host, strconv.Itoa(port)), nil
}
