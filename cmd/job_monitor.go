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
func (c *cmdContext) monitorJob(client *api.Client, f monitorTarget) error {
	err := c.watchJob(client, f)
	if c.Context.Err() != nil {
		c.out.line("Monitoring stopped; the operation continues: see `%s`", c.jobCommand("status", f.job.Key()))
		return &agent.ExitStatus{Status: exitInterrupted}
	}
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		return c.reportMonitorDenied(f, err)
	}
	return err
}

// watchJob shows how a change goes, woken by all that happens to its job.
func (c *cmdContext) watchJob(client *api.Client, f monitorTarget) error {
	f.restartCommand = c.jobCommand("start", f.job.Key())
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
func (c *cmdContext) reportMonitorDenied(f monitorTarget, err error) error {
	err = c.explainError(err)
	if f.until == untilReplaced {
		c.out.line("Allocation %q is stopping. Cannot monitor its job: %s", formatID(f.alloc, f.fullIDs), printable(err.Error()))
		return nil
	}
	c.out.line("Monitoring stopped: %s", printable(err.Error()))
	c.out.line("The operation continues: check it with `%s`, using a token that may read the job", c.jobCommand("status", f.job.Key()))
	return &agent.ExitStatus{Status: exitUnmonitored}
}

// blockingQuery is one blocking read of something that may change.
type blockingQuery func(context.Context, api.Query) (api.Meta, error)

// jobQueries are the reads that together see every change that matters.
func jobQueries(client *api.Client, f monitorTarget) []blockingQuery {
	id, namespace := f.job.ID, f.job.Namespace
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
func (c *cmdContext) monitorLoop(ctx context.Context, client *api.Client, f monitorTarget, wake <-chan struct{}) error {
	show := c.newProgressView()
	var provisionalSince, unreachableSince time.Time // since when
	var provisionalText string                       // what the verdict says that is in doubt
	for {
		s, err := fetchState(ctx, client, f)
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
			return fmt.Errorf("monitor job %q: %w; the operation continues", f.job.ID, err)
		}
		next, again := redrawInterval, err != nil
		if err != nil {
			next = maxBackoff
		} else {
			unreachableSince = time.Time{}
			if !s.carriedOver() {
				show.update(s)
			}
			v := s.result()
			if v.done && v.provisional {
				if provisionalSince.IsZero() || provisionalText != v.text {
					provisionalSince, provisionalText = now, v.text
				}
				next = settleDelay - now.Sub(provisionalSince)
			}
			over := v.done && (!v.provisional || next <= 0)
			if over || s.carriedOver() {
				if scaled := s.targetAfterScaling(ctx, client); scaled != nil {
					show.note(fmt.Sprintf("Job %q was scaled; now monitoring version %d", f.job.ID, scaled.job.Version))
					f, show.last, provisionalSince = *scaled, nil, time.Time{}
					continue
				}
			}
			if over {
				v.text += s.startedVersions()
				return c.reportResult(ctx, client, s, v)
			}
			if !v.done {
				provisionalSince = time.Time{}
			}
			if again = !provisionalSince.IsZero(); !again && s.needsCheckPolling() {
				next, again = checkPollInterval, true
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

// fetchState reads the scene. A job that was forgotten has nothing left.
func fetchState(ctx context.Context, client *api.Client, f monitorTarget) (*monitorState, error) {
	s := &monitorState{monitorTarget: f}
	q := api.Query{Namespace: f.job.Namespace}
	var err error
	for _, read := range []func() error{
		func() error { s.evals, _, err = client.JobEvaluations(ctx, f.job.ID, q); return err },
		func() error { s.deployment, _, err = client.JobDeployment(ctx, f.job.ID, q); return err },
		func() error { s.allocs, _, err = client.JobAllocations(ctx, f.job.ID, false, q); return err },
	} {
		if err := read(); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
			return nil, err
		}
	}
	if d := s.deployment; d != nil && (d.JobVersion != f.job.Version || d.JobCreateIndex != f.job.CreateIndex) {
		s.deployment = nil
		if d.JobVersion > f.job.Version && d.JobCreateIndex == f.job.CreateIndex { // the job went on, maybe back to an older version
			all, _, err := client.JobDeployments(ctx, f.job.ID, q)
			if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
				return nil, err
			}
			for _, d := range all {
				if rollsOut(d, f.job) && (s.deployment == nil || d.CreateIndex > s.deployment.CreateIndex) {
					s.deployment = d
				}
			}
		}
	}
	slices.SortStableFunc(s.allocs, func(a, b api.AllocListStub) int { return int(a.CreateIndex) - int(b.CreateIndex) })
	s.fetchChecks(ctx, client)
	return s, nil
}

// progressView is the live view on a terminal, and a plain log elsewhere.
type progressView struct {
	out    *output
	size   func() (terminalSize, bool)
	live   bool
	last   *monitorState
	height int // lines of the frame on the screen
}

func (c *cmdContext) newProgressView() *progressView {
	_, live := c.app.terminal()
	return &progressView{out: c.out, size: c.app.terminal, live: live && c.app.getenv("TERM") != "dumb"}
}

func (v *progressView) update(s *monitorState) {
	s.carryOverChecks(v.last)
	lines := s.changes(v.last)
	v.last = s
	if v.live {
		v.redraw()
		return
	}
	for _, l := range lines {
		v.out.line("%s: %s", v.out.clock(), oneLine(l))
	}
}

// note shows a line that is no part of the scene; the next frame begins below it.
func (v *progressView) note(text string) {
	v.height = 0
	v.out.line("%s: %s", v.out.clock(), printable(text))
}

// redraw draws the last scene over the frame before. A terminal that went away gets the lines as they are.
func (v *progressView) redraw() {
	size, ok := v.size()
	if !ok {
		size = terminalSize{80, 24}
	}
	v.draw(v.out.liveViewLines(v.last, max(size.height-1, 1)), size)
}

// draw shows the lines in place of those that were drawn before.
func (v *progressView) draw(lines []string, size terminalSize) {
	var b strings.Builder
	if v.height > 0 {
		fmt.Fprintf(&b, "\x1b[%dA\r", min(v.height, max(size.height-1, 1)))
	}
	for _, l := range lines {
		b.WriteString(fitWidth(l, size.width) + "\x1b[K\n")
	}
	b.WriteString("\x1b[J")
	v.height = len(lines)
	fmt.Fprint(v.out.w, b.String())
}

// wait returns when there is something to look at: a change, or, if again, the end of the time. Until then the live
// view keeps its clock.
func (v *progressView) wait(ctx context.Context, wake <-chan struct{}, length time.Duration, again bool) error {
	select { // changes come in bursts
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(min(debounceInterval, max(length, 0))):
	}
	for {
		var tick <-chan time.Time
		if again || v.live {
			tick = time.After(max(length, 0))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-wake:
			return nil
		case <-tick:
			if again {
				return nil
			}
			if v.last != nil {
				v.redraw()
			}
		}
	}
}

// fitWidth cuts a line to what a terminal shows in one; colours end where they would have.
func fitWidth(line string, width int) string {
	var b strings.Builder
	seen, escape := 0, false
	for _, r := range line {
		switch {
		case r == '\x1b':
			escape = true
		case escape:
			escape = r != 'm'
		case seen >= width:
			continue
		default:
			seen++
		}
		b.WriteRune(r)
	}
	return b.String()
}

// reportResult says how the change came out, and for a failure what is known of its causes.
func (c *cmdContext) reportResult(ctx context.Context, client *api.Client, s *monitorState, v monitorResult) error {
	for i, line := range strings.Split(v.text, "\n") {
		if _, live := c.app.terminal(); !live && i == 0 {
			line = c.out.clock() + ": " + line
		}
		c.out.line("%s", printable(line))
	}
	if v.status == exitOK {
		return nil
	}
	back := s.deployment != nil && s.deployment.Status == cluster.DeploymentFailed && strings.Contains(s.deployment.StatusDescription, cluster.RollingBack)
	if !back && c.printDiagnosis(ctx, client, s) {
		return &agent.ExitStatus{Status: v.status}
	}
	for i, a := range s.failedAllocs() {
		if i == 3 {
			break
		}
		c.printAllocFailure(ctx, client, s, a)
	}
	if back {
		return c.monitorRollback(ctx, client, s, v.status)
	}
	if d := s.deployment; d != nil && d.Status == cluster.DeploymentFailed {
		c.suggestRollback(ctx, client, s)
	}
	return &agent.ExitStatus{Status: v.status}
}

// monitorRollback follows the job back to the version that ran well. That it gets there is no success: the status is that of the change that failed.
func (c *cmdContext) monitorRollback(ctx context.Context, client *api.Client, s *monitorState, status int) error {
	failed := &agent.ExitStatus{Status: status}
	q := api.Query{Namespace: s.job.Namespace}
	ctx, cancel := context.WithTimeout(ctx, reconnectTimeout)
	defer cancel()
	for {
		job, meta, err := client.Job(ctx, s.job.ID, q)
		if err != nil {
			return failed // what went wrong is said
		}
		if job.Version > s.job.Version || job.CreateIndex != s.job.CreateIndex {
			evals, _, err := client.JobEvaluations(ctx, job.ID, api.Query{Namespace: job.Namespace})
			at := slices.IndexFunc(evals, func(e *cluster.Evaluation) bool { return e.JobModifyIndex == job.JobModifyIndex })
			if err != nil || at < 0 {
				return failed
			}
			c.out.line("\nThe job is rolling back automatically, as version %d:", job.Version)
			if err := c.watchJob(client, monitorTarget{job: job, eval: evals[at].ID, until: untilPlaced, fullIDs: s.fullIDs}); err != nil {
				return err
			}
			return failed
		}
		q.Index, q.Wait = meta.Index, blockingQueryWait
	}
}

// suggestRollback names the newest version before this one that had proved good, if there is one, and says whether it still runs: to stop and start the
// job would run the bad one again.
func (c *cmdContext) suggestRollback(ctx context.Context, client *api.Client, s *monitorState) {
	job := s.job
	versions, _, err := client.JobVersions(ctx, job.ID, api.Query{Namespace: job.Namespace})
	if err != nil {
		return // what went wrong is said
	}
	for _, v := range versions { // the newest first
		if v.Stable && v.Version < job.Version {
			c.out.line("\nVersion %d was stable%s. To roll back, run `%s %d`", v.Version, s.stillRunningText(v.Version), c.jobCommand("revert", job.Key()), v.Version)
			return
		}
	}
}

// printAllocFailure prints what happened to an allocation: each failing task's events and the end of what it wrote to stderr.
func (c *cmdContext) printAllocFailure(ctx context.Context, client *api.Client, s *monitorState, a api.AllocListStub) {
	c.out.heading(fmt.Sprintf("Allocation %q on node %q is %s", s.formatID(a.ID), a.NodeName, a.ClientStatus))
	if a.ClientDescription != "" {
		c.out.line("%s", printable(a.ClientDescription))
	}
	for _, text := range s.failingChecks[a.ID] {
		c.out.line("%s", printable(strings.ToUpper(text[:1])+text[1:]))
	}
	for _, name := range slices.Sorted(maps.Keys(a.TaskStates)) {
		t := a.TaskStates[name]
		c.out.line("Task %q is %s (restarts: %d):", name, t.State, t.Restarts)
		for _, e := range t.Events[max(0, len(t.Events)-5):] {
			c.out.line("  %s: %s", e.Type, printable(e.DisplayMessage))
		}
		if text, _ := c.tailTaskLog(ctx, client, a, name, "stderr"); text != "" {
			c.out.line("Last lines of stderr:\n%s", indent(printable(text), "  "))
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
