// This file has the policy of a task's startup, readiness and liveness probes.

package checks

import (
	"time"

	"github.com/cluster/cluster/cluster"
)

// Probe derives a probe's status from consecutive results. The result cluster.CheckPending says
// nothing about the task.
//
// The regular tests begin one interval after the initial delay, which is the latest that Kubernetes
// begins them. Extra tests precede and accompany them until the first success. Their failures do not
// count.
type Probe struct {
	spec     *cluster.Probe
	restarts bool // its failure restarts the task

	status           string
	passes, failures int           // consecutive results that counted
	begun            int64         // time of the first test
	due              int64         // time of the next regular test
	regular          bool          // the next test is a regular one
	minPause         time.Duration // before an extra test; 0 if there are no more
}

// NewProbe returns the policy for a probe whose first test is at the time first. name is a constant
// such as cluster.ReadinessProbe, and passes is what is known of the probe.
func NewProbe(name string, spec *cluster.Probe, passes bool, first int64) *Probe {
	p := &Probe{spec: spec, restarts: name != cluster.ReadinessProbe, status: cluster.CheckPending,
		begun: first, due: first + int64(spec.Interval)}
	switch {
	case passes:
		p.status = cluster.CheckSuccess
	case name == cluster.LivenessProbe:
	case spec.Type == cluster.ProbeExec:
		p.minPause = minCommandPause
	default:
		p.minPause = minNetworkPause
	}
	return p
}

// Observe implements [Policy].
func (p *Probe) Observe(r Result) Verdict {
	counts := p.regular || r.Status == cluster.CheckSuccess
	switch {
	case r.Status == cluster.CheckSuccess:
		p.passes, p.failures, p.minPause = p.passes+1, 0, 0
		if p.passes >= p.spec.SuccessThreshold {
			p.status = r.Status
		}
	case r.Status == cluster.CheckFailure && counts && !(r.Paused && p.restarts):
		p.passes, p.failures = 0, p.failures+1
		if p.failures >= p.spec.FailureThreshold {
			p.status = r.Status
		}
	}
	if counts {
		p.due = r.Start + int64(alignInterval(r.Start, p.spec.Interval))
	}
	wait := min(time.Duration(p.due-r.End), p.spec.Interval) // the clock may have been set back
	pause := max(p.minPause, time.Duration(r.End-p.begun)/4) // grows with the time that the task has taken
	p.regular = p.minPause == 0 || pause >= wait
	if !p.regular {
		wait = pause
	}
	return Verdict{Status: p.status, Wait: wait, Ignored: !counts}
}
