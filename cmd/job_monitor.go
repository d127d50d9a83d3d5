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

// How a change is followed.
const (
	settleDelay       = 1500 * time.Millisecond // how long a doubtful verdict must stand
	debounceInterval  = 100 * time.Millisecond  // between two looks, so that a storm of changes is one
	reconnectTimeout  = time.Minute             // how long an agent may be away
	redrawInterval    = time.Second             // between two frames of the live view when nothing changes
	blockingQueryWait = time.Minute             // of one blocking read
)

// monitorJob shows how a change goes until it is over. The error carries the status to end with.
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

// watchJob shows how a change goes, woken by all that happens to its job.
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

// reportMonitorDenied says that the change goes on, which the cluster has accepted, where it lets the caller see no more of it. To end an allocation is done with
// that: who looks after a node may do so without seeing the job.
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

// blockingQuery is one blocking read of something that may change.
type blockingQuery func(context.Context, api.Query) (api.Meta, error)

// jobQueries are the reads that together see every change that matters.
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

// watchQuery wakes its owner whenever read has something newer, or fails, until ctx ends. An agent that is away is asked again.
func watchQuery(ctx context.Context, wake chan<- struct{}, read blockingQuery) {
	index, pause := uint64(1), minBackoff // with 1 the first read returns at once too, and says it is one that waits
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
			index = 1 // another cluster's state, or one restored: begin anew
			notify()
		}
		if err != nil && (isTransient(err) || cluster.CodeOf(err) == cluster.CodeForbidden) {
			notify() // who follows hears that the agent is away, or that his token has ended
		}
		if err == nil && meta.Index == index && time.Since(start) > maxBackoff {
			continue // nothing came in the time of one read
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		pause = min(2*pause, maxBackoff)
	}
}

// monitorLoop looks whenever it is woken, shows what it sees, and returns when the verdict stands.
func (c *cmdContext) monitorLoop(ctx context.Context, client *api.Client, f monitor.Target, wake <-chan struct{}) error {
	show := c.newProgressView()
	var provisionalSince, unreachableSince time.Time // since when
	var provisionalText string                       // what the verdict says that is in doubt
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

// isTransient reports whether an error may go away by itself.
func isTransient(err error) bool {
	switch cluster.CodeOf(err) {
	case cluster.CodeUnavailable:
		return true
	case cluster.CodeInternal:
		return !errors.As(err, new(*cluster.Error)) // no answer of the server at all: it broke off
	}
	return false
}

// reportResult says how the change came out, and for a failure what is known of its causes.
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

// monitorRollback follows the job back to the version that ran well. That it gets there is no success: the status is that of the change that failed.
func (c *cmdContext) monitorRollback(ctx context.Context, client *api.Client, s *monitor.State, status int) error {
	failed := &agent.ExitStatus{Status: status}
	q := api.Query{Namespace: s.Job.Namespace}
	ctx, cancel := context.WithTimeout(ctx, reconnectTimeout)
	defer cancel()
	for {
		job, meta, err := client.Job(ctx, s.Job.ID, q)
		if err != nil {
			return failed // what went wrong is said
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

// suggestRollback names the newest version before this one that had proved good, if there is one, and says whether it still runs: to stop and start the
// job would run the bad one again.
func (c *cmdContext) suggestRollback(ctx context.Context, client *api.Client, s *monitor.State) {
	job := s.Job
	versions, _, err := client.JobVersions(ctx, job.ID, api.Query{Namespace: job.Namespace})
	if err != nil {
		return // what went wrong is said
	}
	for _, v := range versions { // the newest first
		if v.Stable && v.Version < job.Version {
			c.out.Line("\nVersion %d was stable%s. To roll back, run `%s %d`", v.Version, s.StillRunningText(v.Version), c.jobCommand("revert", job.Key()), v.Version)
			return
		}
	}
}

// printAllocFailure prints what happened to an allocation: each failing task's events and the end of what it wrote to stderr.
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

// tailTaskLog is the end of a task's stdout or stderr, "" if it wrote nothing. The error is cluster.CodeNotFound where its node has removed that.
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
