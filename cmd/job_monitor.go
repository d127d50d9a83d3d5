// This file runs the deployment monitor of `cluster job run` and similar commands. Package monitor
// decides when a change has finished.

package cmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/cmd/internal/monitor"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
)

// Timing of the job monitor.
const (
	settleDelay       = 1500 * time.Millisecond // how long a provisional result must stay unchanged
	debounceInterval  = 100 * time.Millisecond  // minimum time between polls, to coalesce bursts of changes
	reconnectTimeout  = time.Minute             // how long the agent may be unreachable
	redrawInterval    = time.Second             // between redraws of the live view when nothing changes
	blockingQueryWait = time.Minute             // duration of one blocking query
)

// monitorJob shows the progress of a job change until it finishes. The error carries the exit
// status.
func (c *cmdContext) monitorJob(client *api.Client, f monitor.Target) error {
	err := c.watchJob(client, f)
	if c.Context.Err() != nil {
		c.out.Line("Monitoring stopped; the operation continues: see `%s`", c.jobCommand("status", f.Job.Key()))
		return &agent.ExitStatus{Status: exitcode.Interrupted}
	}
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		return c.reportMonitorDenied(f, err)
	}
	return err
}

// watchJob starts the job's blocking queries and runs monitorLoop.
func (c *cmdContext) watchJob(client *api.Client, f monitor.Target) error {
	f.RestartCommand = c.jobCommand("start", f.Job.Key())
	ctx, stop := context.WithCancel(c.ctx())
	wake := make(chan struct{}, 1)
	var watchers sync.WaitGroup
	for _, read := range jobQueries(client, f) {
		watchers.Go(func() { watchQuery(ctx, wake, read) })
	}
	defer watchers.Wait()
	defer stop()
	return c.monitorLoop(ctx, client, f, wake)
}

// reportMonitorDenied reports that an accepted change continues although the caller may not monitor
// it. Stopping an allocation still counts as a success, because a node operator may do that without
// read access to the job.
func (c *cmdContext) reportMonitorDenied(f monitor.Target, err error) error {
	err = c.explainError(err)
	if f.Until == monitor.UntilReplaced {
		c.out.Line("Allocation %q is stopping. Cannot monitor its job: %s", termfmt.ID(f.AllocID, f.FullIDs), termfmt.Printable(err.Error()))
		return nil
	}
	c.out.Line("Monitoring stopped: %s", termfmt.Printable(err.Error()))
	c.out.Line("The operation continues: check it with `%s`, using a token that may read the job", c.jobCommand("status", f.Job.Key()))
	return &agent.ExitStatus{Status: exitcode.Unmonitored}
}

// blockingQuery performs one blocking query and discards its result.
type blockingQuery func(context.Context, api.Query) (api.Meta, error)

// jobQueries returns the blocking queries that together detect every relevant change to a job.
func jobQueries(client *api.Client, f monitor.Target) []blockingQuery {
	id, namespace := f.Job.ID, f.Job.Namespace
	in := func(q api.Query) api.Query { q.Namespace = namespace; return q }
	return []blockingQuery{
		func(ctx context.Context, q api.Query) (api.Meta, error) {
			_, meta, err := client.JobEvaluations(ctx, id, in(q))
			return meta, err
		},
		func(ctx context.Context, q api.Query) (api.Meta, error) {
			_, meta, err := client.JobDeployment(ctx, id, in(q))
			return meta, err
		},
		func(ctx context.Context, q api.Query) (api.Meta, error) {
			_, meta, err := client.JobAllocations(ctx, id, false, in(q))
			return meta, err
		},
	}
}

// watchQuery signals wake whenever read returns a newer index or fails, until ctx is done. It
// retries with backoff.
func watchQuery(ctx context.Context, wake chan<- struct{}, read blockingQuery) {
	index, pause := uint64(1), minBackoff // index 1 makes the first query a blocking one that returns immediately
	notify := func() {
		select {
		case wake <- struct{}{}:
		default:
		}
	}
	for {
		start := time.Now()
		meta, err := read(ctx, api.Query{Index: index, Wait: blockingQueryWait})
		if err == nil && meta.Index > index {
			index, pause = meta.Index, minBackoff
			notify()
			continue
		}
		if err == nil && meta.Index < index {
			index = 1 // another cluster or a restored snapshot: start over
			notify()
		}
		if err != nil && (isTransient(err) || cluster.CodeOf(err) == cluster.CodeForbidden) {
			notify() // let the monitor notice an unreachable agent or an expired token
		}
		if err == nil && meta.Index == index && time.Since(start) > maxBackoff {
			continue // the query timed out without a change
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		pause = min(2*pause, maxBackoff)
	}
}

// monitorLoop fetches and shows the state on every wakeup, and returns once the result is final.
func (c *cmdContext) monitorLoop(ctx context.Context, client *api.Client, f monitor.Target, wake <-chan struct{}) error {
	show := c.newProgressView()
	var provisionalSince, unreachableSince time.Time
	var provisionalText string // text of the pending provisional result
	for {
		s, err := monitor.Fetch(ctx, client, f)
		now := time.Now()
		switch {
		case err != nil && ctx.Err() != nil:
			return ctx.Err()
		case err != nil && !isTransient(err):
			return err
		case err != nil && unreachableSince.IsZero():
			unreachableSince = now
			show.note(fmt.Sprintf("%v; retrying", c.explainError(err)))
		case err != nil && now.Sub(unreachableSince) > reconnectTimeout:
			return fmt.Errorf("monitor job %q: %w; the operation continues", f.Job.ID, err)
		}
		next, again := redrawInterval, err != nil
		if err != nil {
			next = maxBackoff
		} else {
			unreachableSince = time.Time{}
			if !s.CarriedOver() {
				show.update(s)
			}
			v := s.Result()
			if v.Done && v.Provisional {
				if provisionalSince.IsZero() || provisionalText != v.Text {
					provisionalSince, provisionalText = now, v.Text
				}
				next = settleDelay - now.Sub(provisionalSince)
			}
			over := v.Done && (!v.Provisional || next <= 0)
			if over || s.CarriedOver() {
				if scaled := s.TargetAfterScaling(ctx, client); scaled != nil {
					show.note(fmt.Sprintf("Job %q was scaled; now monitoring version %d", f.Job.ID, scaled.Job.Version))
					f, show.last, provisionalSince = *scaled, nil, time.Time{}
					continue
				}
			}
			if over {
				v.Text += s.StartedVersions()
				return c.reportResult(ctx, client, s, v)
			}
			if !v.Done {
				provisionalSince = time.Time{}
			}
			if again = !provisionalSince.IsZero(); !again && s.NeedsCheckPolling() {
				next, again = monitor.CheckPollInterval, true
			}
		}
		if err := show.wait(ctx, wake, next, again); err != nil {
			return err
		}
	}
}

// isTransient reports whether a retry might succeed.
func isTransient(err error) bool {
	switch cluster.CodeOf(err) {
	case cluster.CodeUnavailable:
		return true
	case cluster.CodeInternal:
		return !errors.As(err, new(*cluster.Error)) // not a server error: the connection broke
	}
	return false
}

// reportResult prints the result of a change and, for a failure, the known causes.
func (c *cmdContext) reportResult(ctx context.Context, client *api.Client, s *monitor.State, v monitor.Result) error {
	for i, line := range strings.Split(v.Text, "\n") {
		if _, live := c.app.terminal(); !live && i == 0 {
			line = c.out.Clock() + ": " + line
		}
		c.out.Line("%s", termfmt.Printable(line))
	}
	if v.Status == exitcode.OK {
		return nil
	}
	back := s.Deployment != nil && s.Deployment.Status == cluster.DeploymentFailed && strings.Contains(s.Deployment.StatusDescription, cluster.RollingBack)
	if !back && c.printDiagnosis(ctx, client, s) {
		return &agent.ExitStatus{Status: v.Status}
	}
	for i, a := range s.FailedAllocs() {
		if i == 3 {
			break
		}
		c.printAllocFailure(ctx, client, s, a)
	}
	if back {
		return c.monitorRollback(ctx, client, s, v.Status)
	}
	if d := s.Deployment; d != nil && d.Status == cluster.DeploymentFailed {
		c.suggestRollback(ctx, client, s)
	}
	return &agent.ExitStatus{Status: v.Status}
}

// monitorRollback monitors the automatic rollback to the last stable version. Even if that
// succeeds, the command exits with status, the result of the original change.
func (c *cmdContext) monitorRollback(ctx context.Context, client *api.Client, s *monitor.State, status int) error {
	failed := &agent.ExitStatus{Status: status}
	q := api.Query{Namespace: s.Job.Namespace}
	ctx, cancel := context.WithTimeout(ctx, reconnectTimeout)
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
			c.out.Line("\nThe job is rolling back automatically, as version %d:", job.Version)
			if err := c.watchJob(client, monitor.Target{Job: job, EvalID: evals[at].ID, Until: monitor.UntilPlaced, FullIDs: s.FullIDs}); err != nil {
				return err
			}
			return failed
		}
		q.Index, q.Wait = meta.Index, blockingQueryWait
	}
}

// suggestRollback names the latest earlier stable version, if any, and says whether it still runs.
// Stopping and starting the job would only run the bad version again.
func (c *cmdContext) suggestRollback(ctx context.Context, client *api.Client, s *monitor.State) {
	job := s.Job
	versions, _, err := client.JobVersions(ctx, job.ID, api.Query{Namespace: job.Namespace})
	if err != nil {
		return // the failure was already reported
	}
	for _, v := range versions { // newest first
		if v.Stable && v.Version < job.Version {
			c.out.Line("\nVersion %d was stable%s. To roll back, run `%s %d`", v.Version, s.StillRunningText(v.Version), c.jobCommand("revert", job.Key()), v.Version)
			return
		}
	}
}

// printAllocFailure prints an allocation's failing checks, and each task's recent events and last
// lines of stderr.
func (c *cmdContext) printAllocFailure(ctx context.Context, client *api.Client, s *monitor.State, a api.AllocListStub) {
	c.out.Heading(fmt.Sprintf("Allocation %q on node %q is %s", s.FormatID(a.ID), a.NodeName, a.ClientStatus))
	if a.ClientDescription != "" {
		c.out.Line("%s", termfmt.Printable(a.ClientDescription))
	}
	for _, text := range s.FailingChecks[a.ID] {
		c.out.Line("%s", termfmt.Printable(strings.ToUpper(text[:1])+text[1:]))
	}
	for _, name := range slices.Sorted(maps.Keys(a.TaskStates)) {
		t := a.TaskStates[name]
		c.out.Line("Task %q is %s (restarts: %d):", name, t.State, t.Restarts)
		for _, e := range t.Events[max(0, len(t.Events)-5):] {
			c.out.Line("  %s: %s", e.Type, termfmt.Printable(e.DisplayMessage))
		}
		if text, _ := c.tailTaskLog(ctx, client, a, name, "stderr"); text != "" {
			c.out.Line("Last lines of stderr:\n%s", termfmt.Indent(termfmt.Printable(text), "  "))
		}
	}
}

// tailTaskLog returns the end of a task's stdout or stderr, or "" if it is empty. The error has
// cluster.CodeNotFound if the node has removed the log.
func (c *cmdContext) tailTaskLog(ctx context.Context, client *api.Client, a api.AllocListStub, task, stream string) (string, error) {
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
	lines, _ := lastLines(text, defaultTailLines)
	return strings.ToValidUTF8(strings.TrimRight(string(lines), "\n"), "\uFFFD"), nil
}
