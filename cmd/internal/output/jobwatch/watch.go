// Package jobwatch shows the progress of a job change until it ends, and explains a failure.
package jobwatch

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// Timing of the job monitor.
const (
	settleDelay      = 1500 * time.Millisecond // how long a provisional result must stay unchanged
	DebounceInterval = 100 * time.Millisecond  // minimum time between polls, to coalesce bursts of changes
	redrawInterval   = time.Second             // between redraws of the live view when nothing changes
)

// Monitor shows the progress of a job change until it finishes. The error carries the exit
// status.
func Monitor(c *cli.Context, client *api.Client, f Target) error {
	err := watchJob(c, client, f)
	if c.Ctx().Err() != nil {
		c.Out.Line("Monitoring stopped; the operation continues: see `%s`", c.JobCommand("status", f.Job.Key()))
		return &cli.ExitStatus{Status: exitcode.Interrupted}
	}
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		return ReportMonitorDenied(c, f, err)
	}
	return err
}

// watchJob starts the job's blocking queries and runs monitorLoop.
func watchJob(c *cli.Context, client *api.Client, f Target) error {
	f.RestartCommand = c.JobCommand("start", f.Job.Key())
	wake, stop := rollout.Watch(c.Ctx(), rollout.JobQueries(client, f.Job.Key())...)
	defer stop()
	return monitorLoop(c, c.Ctx(), client, f, wake)
}

// ReportMonitorDenied reports that an accepted change continues although the caller may not monitor
// it. Stopping an allocation still counts as a success, because a node operator may do that without
// read access to the job.
func ReportMonitorDenied(c *cli.Context, f Target, err error) error {
	err = c.ExplainError(err)
	if f.Until == UntilReplaced {
		c.Out.Line("Allocation %q is stopping. Cannot monitor its job: %s", termfmt.ID(f.AllocID, f.FullIDs), termfmt.Printable(err.Error()))
		return nil
	}
	c.Out.Line("Monitoring stopped: %s", termfmt.Printable(err.Error()))
	c.Out.Line("The operation continues: check it with `%s`, using a token that may read the job", c.JobCommand("status", f.Job.Key()))
	return &cli.ExitStatus{Status: exitcode.Unmonitored}
}

// monitorLoop fetches and shows the state on every wakeup, and returns once the result is final.
func monitorLoop(c *cli.Context, ctx context.Context, client *api.Client, f Target, wake <-chan struct{}) error {
	show := NewProgressView(c)
	var unreachableSince time.Time
	var settler Settler
	for {
		s, err := Fetch(ctx, client, f)
		now := time.Now()
		switch {
		case err != nil && ctx.Err() != nil:
			return ctx.Err()
		case err != nil && !cli.IsTransient(err):
			return err
		case err != nil && unreachableSince.IsZero():
			unreachableSince = now
			show.Note(fmt.Sprintf("%v; retrying", c.ExplainError(err)))
		case err != nil && now.Sub(unreachableSince) > cli.ReconnectTimeout:
			return fmt.Errorf("monitor job %q: %w; the operation continues", f.Job.ID, err)
		}
		next, again := redrawInterval, err != nil
		if err != nil {
			next = cli.MaxBackoff
		} else {
			unreachableSince = time.Time{}
			if !s.carriedOver() {
				show.update(s)
			}
			v := s.Result()
			unsettled := settler.Remaining(v, now)
			over := v.Done && unsettled == 0
			if over || s.carriedOver() {
				if scaled := s.targetAfterScaling(ctx, client); scaled != nil {
					show.Note(fmt.Sprintf("Job %q was scaled; now monitoring version %d", f.Job.ID, scaled.Job.Version))
					f, show.last, settler = *scaled, nil, Settler{}
					continue
				}
			}
			if over {
				v.Text += s.startedVersions()
				if v.Status == exitcode.OK && s.keepsAllocs() && s.isUnhealthy(ctx, client) {
					v.Status, v.Text = exitcode.Failed, fmt.Sprintf("Job %q is unchanged, and is not healthy", f.Job.ID)
				}
				return reportResult(c, ctx, client, s, v)
			}
			if unsettled > 0 {
				next, again = unsettled, true
			} else if s.needsCheckPolling() {
				next, again = CheckPollInterval, true
			}
		}
		if err := show.Wait(ctx, wake, next, again); err != nil {
			return err
		}
	}
}

// reportResult prints the result of a change and, for a failure, the known causes.
func reportResult(c *cli.Context, ctx context.Context, client *api.Client, s *State, v Result) error {
	for i, line := range strings.Split(v.Text, "\n") {
		if _, live := c.App.Terminal(); !live && i == 0 {
			line = c.Out.Clock() + ": " + line
		}
		c.Out.Line("%s", termfmt.Printable(line))
	}
	if v.Status == exitcode.OK {
		return nil
	}
	back := s.Deployment != nil && s.Deployment.Status == cluster.DeploymentFailed && s.Deployment.RollbackVersion() != nil
	if !back && printDiagnosis(c, ctx, client, s) {
		return &cli.ExitStatus{Status: v.Status}
	}
	for i, a := range s.failedAllocs() {
		if i == 3 {
			break
		}
		printAllocFailure(c, ctx, client, s, a)
	}
	if back {
		return MonitorRollback(c, ctx, client, s, v.Status)
	}
	if d := s.Deployment; d != nil && d.Status == cluster.DeploymentFailed {
		SuggestRollback(c, ctx, client, s)
	}
	return &cli.ExitStatus{Status: v.Status}
}

// MonitorRollback monitors the automatic rollback to the last stable version. Even if that
// succeeds, the command exits with status, the result of the original change.
func MonitorRollback(c *cli.Context, ctx context.Context, client *api.Client, s *State, status int) error {
	failed := &cli.ExitStatus{Status: status}
	q := api.Query{Namespace: s.Job.Namespace}
	ctx, cancel := context.WithTimeout(ctx, cli.ReconnectTimeout)
	defer cancel()
	for {
		job, meta, err := client.Job(ctx, s.Job.ID, q)
		if err != nil {
			return failed // the failure was already reported
		}
		if job.Version > s.Job.Version || job.CreateIndex != s.Job.CreateIndex {
			evals, _, err := client.JobEvaluations(ctx, job.ID, api.Query{Namespace: job.Namespace})
			at := slices.IndexFunc(evals, func(e *cluster.Evaluation) bool { return e.JobModifyIndex == job.JobModifyIndex })
			if err != nil || at < 0 {
				return failed
			}
			c.Out.Line("\nThe job is rolling back automatically, as version %d:", job.Version)
			if err := watchJob(c, client, Target{Job: job, EvalID: evals[at].ID, Until: UntilPlaced, FullIDs: s.FullIDs}); err != nil {
				return err
			}
			return failed
		}
		q.Index, q.Wait = meta.Index, rollout.QueryWait
	}
}

// SuggestRollback names the latest earlier stable version, if any, and says whether it still runs.
// Stopping and starting the job would only run the bad version again.
func SuggestRollback(c *cli.Context, ctx context.Context, client *api.Client, s *State) {
	job := s.Job
	versions, _, err := client.JobVersions(ctx, job.ID, api.Query{Namespace: job.Namespace})
	if err != nil {
		return // the failure was already reported
	}
	for _, v := range versions { // newest first
		if v.Stable && v.Version < job.Version {
			c.Out.Line("\nVersion %d was stable%s. To roll back, run `%s %d`", v.Version, s.stillRunningText(v.Version), c.JobCommand("revert", job.Key()), v.Version)
			return
		}
	}
}

// printAllocFailure prints an allocation's failing checks, and each task's recent events and last
// lines of stderr.
func printAllocFailure(c *cli.Context, ctx context.Context, client *api.Client, s *State, a api.AllocListStub) {
	c.Out.Heading(fmt.Sprintf("Allocation %q on node %q is %s", s.FormatID(a.ID), a.NodeName, a.ClientStatus))
	if a.ClientDescription != "" {
		c.Out.Line("%s", termfmt.Printable(a.ClientDescription))
	}
	for _, text := range s.FailingChecks[a.ID] {
		c.Out.Line("%s", termfmt.Printable(strings.ToUpper(text[:1])+text[1:]))
	}
	for _, name := range slices.Sorted(maps.Keys(a.TaskStates)) {
		t := a.TaskStates[name]
		c.Out.Line("Task %q is %s (restarts: %d):", name, t.State, t.Restarts)
		for _, e := range t.Events[max(0, len(t.Events)-5):] {
			c.Out.Line("  %s: %s", e.Type, termfmt.Printable(e.DisplayMessage))
		}
		if text, _ := tailTaskLog(c, ctx, client, a, name, "stderr"); text != "" {
			c.Out.Line("Last lines of stderr:\n%s", termfmt.Indent(termfmt.Printable(text), "  "))
		}
	}
}

// tailTaskLog returns the end of a task's stdout or stderr, or "" if it is empty. The error has
// cluster.CodeNotFound if the node has removed the log.
func tailTaskLog(c *cli.Context, ctx context.Context, client *api.Client, a api.AllocListStub, task, stream string) (string, error) {
	ctx, stop := context.WithTimeout(ctx, 5*time.Second)
	defer stop()
	frames, err := client.Logs(ctx, a.ID, api.LogOptions{Task: task, Type: stream, Origin: "end", Offset: 4096}, api.Query{Namespace: a.Namespace})
	if err != nil {
		return "", err
	}
	defer frames.Close()
	text, err := io.ReadAll(io.LimitReader(frames, 4096))
	if err != nil && len(text) == 0 {
		return "", err
	}
	lines, _ := tasklog.LastLines(text, tasklog.DefaultTailLines)
	return strings.ToValidUTF8(strings.TrimRight(string(lines), "\n"), "\uFFFD"), nil
}
