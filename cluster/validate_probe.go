// This file validates the probes of a task.

package cluster

import (
	"maps"
	"math"
	"slices"
	"strings"
	"time"
)

// maxProbeTime limits the durations of a probe to the range that Kubernetes has.
const maxProbeTime = math.MaxInt32 * time.Second

func (v *validator) probes(task Path, g *TaskGroup, t *Task) {
	for name, p := range t.Probes() {
		at := task.Field(name)
		v.check(t.IsLongRunning(), at, "%s requires a main task or a sidecar; remove it, or set sidecar = true in a prestart or poststart task", name)
		v.probeTest(at, g, t, p)
		within := func(field string, d, least time.Duration) {
			v.check(d >= least, at.Field(field), "%s must be at least %s, got %s", field, least, d)
			v.check(d <= maxProbeTime, at.Field(field), "%s of %s is too long", field, d)
		}
		within("initial_delay", p.InitialDelay, 0)
		within("interval", p.Interval, minCheckTime)
		within("timeout", p.Timeout, minCheckTime)
		v.check(p.FailureThreshold >= 1, at.Field("failure_threshold"), "failure_threshold must be at least 1, got %d", p.FailureThreshold)
		v.check(p.SuccessThreshold >= 1, at.Field("success_threshold"), "success_threshold must be at least 1, got %d", p.SuccessThreshold)
		v.check(p.SuccessThreshold <= 1 || name == ReadinessProbe, at.Field("success_threshold"), "success_threshold must be 1 in a %s; remove it", name)
	}
}

// probeTest checks the settings that depend on the probe's type.
func (v *validator) probeTest(at Path, g *TaskGroup, t *Task, p *Probe) {
	switch {
	case p.Type == "":
		v.check(false, at, `missing probe type; set type = "http", "tcp", "grpc" or "exec"`)
		return
	case p.Type == ProbeExec:
		v.check(p.Command != "", at, "an exec probe needs a command")
		v.check(t.Driver != "qemu" && t.Driver != "wait", at, "driver %s cannot run commands in a task; use another probe type", quote(t.Driver))
	case p.Port < 1 || p.Port > maxPort:
		v.check(false, at.Field("port"), "a probe of type %s needs a port between 1 and 65535, got %d", quote(p.Type), p.Port)
	default:
		v.reachablePort(at.Field("port"), g, t, p.Port)
	}
	only := func(field string, isSet, applies bool) {
		v.check(!isSet || applies, at.Field(field), "%s does not apply to a probe of type %s; remove it", field, quote(p.Type))
	}
	only("port", p.Port != 0, p.Type != ProbeExec)
	only("path", p.Path != "", p.Type == CheckHTTP)
	only("protocol", p.Protocol != "", p.Type == CheckHTTP)
	only("header", len(p.Header) > 0, p.Type == CheckHTTP)
	only("grpc_service", p.GRPCService != "", p.Type == CheckGRPC)
	only("command", p.Command != "", p.Type == ProbeExec)
	only("args", len(p.Args) > 0, p.Type == ProbeExec)
	v.check(!strings.HasPrefix(p.Path, "http://") && !strings.HasPrefix(p.Path, "https://"), at.Field("path"), "path must not be a URL; use a path such as /health, got %s", quote(p.Path))
	for _, name := range slices.Sorted(maps.Keys(p.Header)) {
		v.check(name != "" && !strings.ContainsAny(name, " :\t\r\n"), at.Field("header"), "%s is not a valid header name", quote(name))
		v.check(!strings.ContainsAny(strings.Join(p.Header[name], ""), "\r\n\x00"), at.Field("header"), "the value of header %s contains a line break or a NUL", quote(name))
	}
}
