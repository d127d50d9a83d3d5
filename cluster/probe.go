// This file defines the startup, readiness and liveness probes of a task.

package cluster

import (
	"iter"
	"time"
)

// The names of probes in [CheckStatus.Check].
const (
	StartupProbe   = "startup_probe"
	ReadinessProbe = "readiness_probe"
	LivenessProbe  = "liveness_probe"
)

// ProbeExec is the [Probe.Type] that runs a command. The other types are those of checks.
const ProbeExec = "exec"

// Probe tests a task periodically, like a probe in Kubernetes. The node runs it, so only the type exec
// needs a binary in the image.
type Probe struct {
	// Type is the kind of test. It passes with an HTTP status from 200 to 399, an accepted TCP
	// connection, the gRPC status SERVING, or exit code 0.
	Type string `hcl:"type,required" enum:"http tcp grpc exec"`
	// Port is the port number inside the allocation.
	Port int `hcl:"port"`
	// Path is the URL path of an HTTP probe. Defaults to /.
	Path string `hcl:"path"`
	// Protocol is the protocol of an HTTP probe. Certificates are not verified.
	Protocol string `hcl:"protocol" enum:"http https"`
	// Header sets the request headers of an HTTP probe.
	Header map[string][]string `hcl:"header"`
	// GRPCService is the service name that a gRPC probe queries.
	GRPCService string `hcl:"grpc_service"`
	// Command is the command that an exec probe runs in the task.
	Command string `hcl:"command"`
	// Args are the command's arguments.
	Args []string `hcl:"args"`
	// InitialDelay is the time between the task's start and the first test.
	InitialDelay time.Duration `hcl:"initial_delay"`
	// Interval is the time between tests.
	Interval time.Duration `hcl:"interval" default:"10s"`
	// Timeout is the time after which a test fails.
	Timeout time.Duration `hcl:"timeout" default:"1s"`
	// SuccessThreshold is the number of consecutive successes after which a readiness probe passes.
	SuccessThreshold int `hcl:"success_threshold" default:"1"`
	// FailureThreshold is the number of consecutive failures after which the probe fails.
	FailureThreshold int `hcl:"failure_threshold" default:"3"`
}

// initialDelay is InitialDelay for a probe that may be nil.
func (p *Probe) initialDelay() time.Duration {
	if p == nil {
		return 0
	}
	return p.InitialDelay
}

// Probes returns the probes that the task has, with their names.
func (t *Task) Probes() iter.Seq2[string, *Probe] {
	return func(yield func(string, *Probe) bool) {
		names := [...]string{StartupProbe, ReadinessProbe, LivenessProbe}
		for i, p := range [...]*Probe{t.StartupProbe, t.ReadinessProbe, t.LivenessProbe} {
			if p != nil && !yield(names[i], p) {
				return
			}
		}
	}
}

// HasProbes reports whether a task of the group has a probe.
func (g *TaskGroup) HasProbes() bool {
	for i := range g.Tasks {
		if t := &g.Tasks[i]; t.StartupProbe != nil || t.ReadinessProbe != nil || t.LivenessProbe != nil {
			return true
		}
	}
	return false
}

// HasReadinessProbe reports whether a task of the group has a startup or readiness probe, which shows
// that it can serve.
func (g *TaskGroup) HasReadinessProbe() bool {
	for i := range g.Tasks {
		if t := &g.Tasks[i]; t.StartupProbe != nil || t.ReadinessProbe != nil {
			return true
		}
	}
	return false
}

// IsProbe reports whether this is the status of a probe of s.Task.
func (s CheckStatus) IsProbe() bool {
	return s.Service == "" && (s.Check == StartupProbe || s.Check == ReadinessProbe || s.Check == LivenessProbe)
}
