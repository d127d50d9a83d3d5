// This file decides what the results of a task's startup, readiness and liveness probes mean.

package work

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// taskProbe is one probe of a task.
type taskProbe struct {
	task int    // index in the record
	name string // such as cluster.ReadinessProbe
	*cluster.Probe
}

// probes returns the probes of all tasks.
func (r allocRecord) probes() (all []taskProbe) {
	if g := r.group(); g == nil || !g.HasProbes() {
		return nil
	}
	for i := range r.Tasks {
		for name, p := range r.spec(i).Probes() {
			all = append(all, taskProbe{i, name, p})
		}
	}
	return all
}

// probeID returns the ID of the probe's status, which is stable for the life of the allocation.
func (r allocRecord) probeID(p taskProbe) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s/%q/%s", r.Alloc.ID, r.Tasks[p.task].Name, p.name))
	return hex.EncodeToString(sum[:16])
}

// isProbing reports whether the probe should be running now.
func (r allocRecord) isProbing(p taskProbe) bool {
	t := r.Tasks[p.task]
	return t.isLaunched() && t.Starting == (p.name == cluster.StartupProbe)
}

// passesProbe reports whether the record has a pass of the probe for the task's running attempt. It has
// no liveness results.
func (r allocRecord) passesProbe(p taskProbe) bool {
	t := r.Tasks[p.task]
	return t.isUp() && (p.name == cluster.StartupProbe || p.name == cluster.ReadinessProbe && !t.NotReady)
}

// isReady reports whether all long-running tasks are running, and pass their startup and readiness probes.
func (r allocRecord) isReady() bool {
	return r.isServing("") && !slices.ContainsFunc(r.Tasks, func(t taskRecord) bool { return t.NotReady })
}

// withProbeStatus records that a probe has passed or failed. output describes its last test.
func (r allocRecord) withProbeStatus(p taskProbe, status, output string, now int64) allocRecord {
	i, passed := p.task, status == cluster.CheckSuccess
	failure := fmt.Sprintf("The %s failed: %s", strings.ReplaceAll(p.name, "_", " "), output)
	switch {
	case !r.isProbing(p), status == cluster.CheckPending:
		return r
	case p.name == cluster.ReadinessProbe && passed:
		return r.editTask(i, func(t *taskRecord) {
			if t.ReportedUnready {
				t.addEvent(now, cluster.EventHookMessage, &cluster.EventDetails{Message: "The readiness probe passes"})
			}
			t.NotReady, t.ReportedUnready = false, false
		})
	case p.name == cluster.ReadinessProbe:
		return r.editTask(i, func(t *taskRecord) {
			if !t.ReportedUnready {
				t.addEvent(now, cluster.EventHookMessage, &cluster.EventDetails{Message: failure})
			}
			t.NotReady, t.ReportedUnready = true, true
		})
	case !passed:
		return r.withCheckRestart(i, failure, now)
	}
	return r.editTask(i, func(t *taskRecord) { t.Starting = false })
}

// probeStatus returns the API status of a probe. latest is the status from its latest test, or zero.
func (r allocRecord) probeStatus(p taskProbe, latest cluster.CheckStatus) cluster.CheckStatus {
	s := latest
	s.ID, s.Check, s.Group, s.Task, s.Mode = r.probeID(p), p.name, r.Alloc.TaskGroup, r.Tasks[p.task].Name, "healthiness"
	switch {
	case r.passesProbe(p) && s.Status == "":
		s.Status = cluster.CheckSuccess
	case !r.Tasks[p.task].isServing() && s.Status == cluster.CheckSuccess:
		s.Status = cluster.CheckPending
	}
	s.Status = cmp.Or(s.Status, cluster.CheckPending)
	return s
}
