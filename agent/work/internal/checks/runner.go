// Package checks runs the health checks of an allocation. A [Runner] probes at the times that its
// [Policy] sets, and the policy derives a status from the results. There is one policy for the checks
// of services (Nomad's rules), one for a container's HEALTHCHECK (Docker's), and one for the probes of
// tasks (those of Kubernetes). Policies read no clock. All times are Unix nanoseconds.
//
// # Paused tasks
//
// A task that a user or a backup has paused cannot respond. Under every policy, its failures stop its
// traffic at the usual threshold, but neither restart it nor mark its container unhealthy.
package checks

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// Prober runs a check once. It returns the status, the HTTP status code if any, and the output to
// display. Output that is not the task's own starts with "nomad: ".
type Prober func(ctx context.Context) (status string, code int, output string)

// Result is one run of a check.
type Result struct {
	Status      string // from the Prober
	Start, End  int64
	Paused      bool  // a checked task was paused during the run
	TaskStarted int64 // when the last of the checked tasks started
}

// Verdict is what a Policy concludes from a Result.
type Verdict struct {
	Status  string        // the check's status; "" if the task has no such check, which ends the Runner
	Wait    time.Duration // until the next run
	Restart bool          // check_restart fires
	Ignored bool          // the result is left out of the metrics
}

// Policy keeps the history of one check.
type Policy interface {
	Observe(Result) Verdict
}

// Runner runs one check.
type Runner struct {
	Policy  Policy
	Probe   Prober
	Delay   time.Duration       // before the first run
	Timeout time.Duration       // of each run
	Status  cluster.CheckStatus // identifies the check in reports

	// Tasks returns when the last of the checked tasks started, and whether one of them is paused, or
	// was paused for a backup after the time.
	Tasks func(since time.Time) (started int64, paused bool)
	// Report is called after each run.
	Report func(Report)
}

// Report is the outcome of one run.
type Report struct {
	Verdict
	Latest  cluster.CheckStatus
	Passed  bool // this run, whatever the status is
	Changed bool // the status is the first one, or differs from the previous one
}

// Run returns when ctx is done, or the task turns out to have no such check.
func (r Runner) Run(ctx context.Context) {
	status := r.Status
	for wait := r.Delay; timeutil.Sleep(ctx, wait) && ctx.Err() == nil; {
		start := time.Now()
		_, wasPaused := r.Tasks(start) // a user may resume the task during the run
		probeCtx, cancel := context.WithTimeout(ctx, r.Timeout)
		result := Result{Start: start.UnixNano()}
		result.Status, status.StatusCode, status.Output = r.Probe(probeCtx)
		cancel()
		if ctx.Err() != nil {
			return
		}
		end := time.Now()
		result.TaskStarted, result.Paused = r.Tasks(start)
		result.End, result.Paused = end.UnixNano(), result.Paused || wasPaused
		verdict := r.Policy.Observe(result)
		changed := status.Timestamp == 0 || status.Status != verdict.Status
		status.Status, status.Timestamp = verdict.Status, end.Unix()
		r.Report(Report{Verdict: verdict, Latest: status, Passed: IsDiscoverable(result.Status), Changed: changed})
		if verdict.Status == "" {
			return
		}
		wait = verdict.Wait - time.Since(end)
	}
}

// IsDiscoverable reports whether service discovery returns a service whose check has this status.
func IsDiscoverable(status string) bool {
	return status == cluster.CheckSuccess || status == cluster.CheckWarning
}

// Until its first success a check also runs between its regular times, so that a task that starts
// quickly is ready quickly. The pauses start at these values. Commands are more expensive.
const minNetworkPause, minCommandPause = 50 * time.Millisecond, 250 * time.Millisecond

// tick is the grid that check times are aligned to. Waking up separately for each of hundreds of
// checks costs several times as much as running them.
const tick = 100 * time.Millisecond

// alignInterval shortens the interval so that it ends on a tick. This also keeps response times from
// accumulating as drift.
func alignInterval(now int64, interval time.Duration) time.Duration {
	if interval < 10*tick {
		return interval
	}
	return interval - time.Duration((now+int64(interval))%int64(tick))
}
