// This file collects a run's report, and sends it to the servers.

package projectrun

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/api"
)

const (
	// reportInterval is the least time between two reports of progress. Each is a Raft entry.
	reportInterval = time.Second
	// requestTimeout limits one report, and finalTimeout all attempts to send the last one.
	requestTimeout = 15 * time.Second
	finalTimeout   = 3 * time.Minute
)

// The limits of a report's parts, in bytes of JSON. With the plan, which gets the rest, they fit
// api.MaxRunReport.
const (
	maxLineBytes     = 1 << 10
	maxEventBytes    = 32 << 10 // build steps may use half of it
	maxProblemBytes  = 24 << 10
	maxErrorBytes    = 24 << 10
	maxSentenceBytes = 8 << 10
)

type sendFunc func(context.Context, api.ProjectRunReportRequest) error

// reporter has a run's report. It is safe for concurrent use. Texts are cleaned when they are added.
type reporter struct {
	send    sendFunc
	log     io.Writer
	changed chan struct{} // has a value while the servers lack a change

	mu         sync.Mutex
	cleaner    cleaner
	report     api.ProjectRunReportRequest
	eventBytes int
}

func newReporter(spec api.ProjectRunSpec, root string, send sendFunc, log io.Writer) *reporter {
	r := &reporter{send: send, log: log, changed: make(chan struct{}, 1), cleaner: newCleaner(root, nil, "")}
	r.report.State, r.report.Commit = api.RunRunning, spec.Commit
	return r
}

// hide keeps the values out of all later texts, except for those that the public text has too.
func (r *reporter) hide(values map[string]string, public string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cleaner = newCleaner(r.cleaner.root, values, public)
}

func (r *reporter) update(change func(*api.ProjectRunReportRequest)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.report)
	wakeup.Send(r.changed)
}

func (r *reporter) setMessage(text string) {
	r.update(func(report *api.ProjectRunReportRequest) { report.Message = r.cleaner.line(text) })
}

func (r *reporter) setInterruptible(is bool) {
	r.update(func(report *api.ProjectRunReportRequest) { report.Interruptible = is })
}

func (r *reporter) addEvent(text string) { r.addEventWithin(maxEventBytes, text) }

// addEventWithin drops the event if the events have limit bytes.
func (r *reporter) addEventWithin(limit int, text string) {
	r.update(func(report *api.ProjectRunReportRequest) {
		event := api.ProjectRunEvent{Time: time.Now().UTC().Truncate(time.Millisecond), Text: r.cleaner.line(text)}
		fmt.Fprintln(r.log, event.Text)
		if size := jsonSize(event); r.eventBytes+size <= limit {
			report.Detail.Events, r.eventBytes = append(report.Detail.Events, event), r.eventBytes+size
		}
	})
}

func (r *reporter) addProblem(p project.Problem) {
	r.update(func(report *api.ProjectRunReportRequest) {
		if found := r.cleaner.problem(p); !slices.Contains(report.Detail.Problems, found) {
			report.Detail.Problems = append(report.Detail.Problems, found)
		}
	})
}

func (r *reporter) setOutline(o *outline) {
	r.update(func(report *api.ProjectRunReportRequest) {
		report.Changes, report.Detail.Plan, report.Confirmations, report.OutOfSync = o.changes, nil, nil, nil
		for _, step := range o.steps {
			step.Note, step.Diff = r.cleaner.line(step.Note), r.cleaner.diff(step.Diff)
			report.Detail.Plan = append(report.Detail.Plan, step)
		}
		for _, c := range o.confirmations {
			if question := (api.ProjectConfirmation{Kind: string(c.Kind), Question: c.Question}); !slices.Contains(report.Confirmations, question) {
				report.Confirmations = append(report.Confirmations, question)
			}
		}
		report.Undeployed = nil
		for _, name := range o.undeployed {
			report.Undeployed = append(report.Undeployed, r.cleaner.line(name))
		}
		for _, text := range o.outOfSync {
			report.OutOfSync = append(report.OutOfSync, r.cleaner.line(text))
		}
	})
}

// end sets the final state. detail is the whole text of a failure.
func (r *reporter) end(state api.ProjectRunState, message, detail string) {
	r.update(func(report *api.ProjectRunReportRequest) {
		report.State, report.Message, report.Interruptible = state, r.cleaner.line(message), false
		report.Detail.Error = shorten(termfmt.Printable(strings.TrimSpace(r.cleaner.text(detail))), maxErrorBytes)
		if state != api.RunSucceeded {
			report.OutOfSync, report.Undeployed = nil, nil
		}
		fmt.Fprintf(r.log, "%s: %s\n", state, report.Message)
	})
}

// snapshot returns the report within its limits.
func (r *reporter) snapshot() api.ProjectRunReportRequest {
	r.mu.Lock()
	defer r.mu.Unlock()
	report := r.report
	report.Detail.Problems, report.Detail.Plan = slices.Clone(report.Detail.Problems), slices.Clone(report.Detail.Plan)
	return fit(report)
}

// run reports the progress of work, which must call end, and then its result.
func (r *reporter) run(ctx context.Context, work func(context.Context)) error {
	finished := make(chan struct{})
	var progress sync.WaitGroup
	progress.Go(func() { r.sendProgress(ctx, finished) })
	work(ctx)
	close(finished)
	progress.Wait() // a late report of progress must not follow the final one
	return r.sendFinal(ctx)
}

func (r *reporter) sendProgress(ctx context.Context, finished <-chan struct{}) {
	for {
		select {
		case <-finished:
			return
		case <-r.changed:
		}
		if report := r.snapshot(); !report.State.Done() && r.sendOnce(ctx, report) != nil {
			r.update(func(*api.ProjectRunReportRequest) {})
		}
		select {
		case <-finished:
			return
		case <-time.After(reportInterval):
		}
	}
}

func (r *reporter) sendOnce(ctx context.Context, report api.ProjectRunReportRequest) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return r.send(ctx, report)
}

// sendFinal outlasts a leader change. After an interrupt, it ends before the task is killed.
func (r *reporter) sendFinal(interrupt context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(interrupt), finalTimeout)
	defer cancel()
	defer context.AfterFunc(interrupt, func() { time.AfterFunc(syncjob.KillTimeout/2, cancel) })()
	report := r.snapshot()
	for retried := false; ; retried = true {
		err := r.sendOnce(ctx, report)
		switch {
		case err == nil, retried && cluster.CodeOf(err) == cluster.CodeForbidden: // a stored final report ends the token
			return nil
		case !cli.IsTransient(err) && !isTransient(err) || !timeutil.Sleep(ctx, reportInterval):
			return fmt.Errorf("report the run's result: %w", err)
		}
	}
}

func jsonSize(value any) int {
	text, _ := json.Marshal(value) // no type of a report can fail
	return len(text) + len(",")
}

// fit modifies a report's problems and plan so that it has at most api.MaxRunReport bytes. Warnings, large
// diffs and unchanged objects go first.
func fit(report api.ProjectRunReportRequest) api.ProjectRunReportRequest {
	detail := &report.Detail
	lists.SortStable(detail.Problems, func(a, b api.SourceProblem) int { return lists.CompareBool(b.Fatal, a.Fatal) })
	detail.Problems, report.OutOfSync = firstWithin(detail.Problems, maxProblemBytes), firstWithin(report.OutOfSync, maxSentenceBytes)
	report.Reverted, report.Kept = firstWithin(report.Reverted, maxSentenceBytes), firstWithin(report.Kept, maxSentenceBytes)
	report.Confirmations, report.Undeployed = firstWithin(report.Confirmations, 2*maxSentenceBytes), firstWithin(report.Undeployed, maxLineBytes)
	excess := jsonSize(report) - api.MaxRunReport
	if excess <= 0 {
		return report
	}
	sizes, order := make([]int, len(detail.Plan)), make([]int, len(detail.Plan))
	for i, step := range detail.Plan {
		sizes[i], order[i] = jsonSize(step.Diff), i
	}
	lists.SortStable(order, func(a, b int) int { return sizes[b] - sizes[a] })
	for _, i := range order {
		if step := &detail.Plan[i]; excess > 0 && step.Diff != nil {
			before := jsonSize(step)
			step.Diff, step.Note = nil, strings.TrimPrefix(step.Note+"; the diff is too large to show", "; ")
			excess -= before - jsonSize(step)
		}
	}
	if excess > 0 {
		room := jsonSize(detail.Plan) - excess - len("[],")
		detail.Plan = firstWithin(slices.DeleteFunc(detail.Plan, func(s api.PlanStep) bool { return s.Action == string(project.ActionNone) }), room)
	}
	return report
}

// firstWithin returns the first elements whose JSON has at most limit bytes.
func firstWithin[T any](list []T, limit int) []T {
	for i, element := range list {
		if limit -= jsonSize(element); limit < 0 {
			return list[:i]
		}
	}
	return list
}

// shorten cuts the middle out of a text whose JSON has more than limit bytes.
func shorten(text string, limit int) string {
	short := text
	for keep := limit / 2; jsonSize(short) > limit; keep = keep * 3 / 4 {
		keep = min(keep, len(text)/2)
		short = strings.ToValidUTF8(text[:keep]+" … "+text[len(text)-keep:], "")
	}
	return short
}

// buildOutput receives what builds and uploads print. Their steps become events, and it keeps the last
// lines for a failure.
type buildOutput struct {
	reporter *reporter

	mu      sync.Mutex
	partial string
	lines   []string
}

func (o *buildOutput) Write(data []byte) (int, error) {
	const keptLines = 60
	o.mu.Lock()
	defer o.mu.Unlock()
	lines := strings.Split(o.partial+string(data), "\n")
	lines, o.partial = lines[:len(lines)-1], lines[len(lines)-1]
	for _, line := range lines {
		if buildStep().MatchString(line) {
			o.reporter.addEventWithin(maxEventBytes/2, line)
		}
	}
	o.lines = append(o.lines, lines...)
	o.lines = o.lines[max(len(o.lines)-keptLines, 0):]
	return len(data), nil
}

func (o *buildOutput) tail() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return strings.Join(o.lines, "\n")
}
