package projectrun

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/api"
)

var errNoLeader = cluster.Errorf(cluster.CodeUnavailable, "no leader")

func TestReportsAreLimitedAndFinalOneIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stored []api.ProjectRunReportRequest
		start := time.Now()
		r := newReporter(api.ProjectRunSpec{}, "", func(_ context.Context, report api.ProjectRunReportRequest) error {
			if report.State.Done() && time.Since(start) < time.Minute {
				return errNoLeader
			}
			stored = append(stored, report)
			return nil
		}, io.Discard)
		err := r.run(t.Context(), func(context.Context) {
			for range 100 {
				r.addEvent("web starting")
				time.Sleep(45 * time.Millisecond)
			}
			r.end(api.RunSucceeded, "done", "")
		})
		if last := stored[len(stored)-1]; err != nil || len(stored) != 6 || last.State != api.RunSucceeded || len(last.Detail.Events) != 100 {
			t.Errorf("error = %v after %d reports, want 5 of progress, and the result", err, len(stored))
		}
	})
}

func TestInterruptedRunEndsBeforeItIsKilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, interrupt := context.WithCancel(t.Context())
		r := newReporter(api.ProjectRunSpec{}, "", func(context.Context, api.ProjectRunReportRequest) error { return errNoLeader }, io.Discard)
		start := time.Now()
		err := r.run(ctx, func(context.Context) {
			interrupt()
			r.end(api.RunInterrupted, "", "")
		})
		if err == nil || time.Since(start) >= syncjob.KillTimeout {
			t.Errorf("error = %v after %v, want one before the kill", err, time.Since(start))
		}
	})
}

func TestReportFitsLimit(t *testing.T) {
	large := strings.Repeat("<", 2000)
	for _, count := range []int{30, 300} {
		r, o := newReporter(api.ProjectRunSpec{}, "", nil, io.Discard), new(outline)
		for i := range count {
			text := fmt.Sprint(i, large[:200])
			r.addEvent(text)
			r.addProblem(project.Problem{Text: text, Fatal: i == count-1})
			o.outOfSync = append(o.outOfSync, text)
			o.steps = append(o.steps, api.PlanStep{Name: text, Diff: &cluster.JobDiff{Fields: []cluster.FieldDiff{{New: large[:i%3*1000]}}}})
		}
		r.setOutline(o)
		r.end(api.RunSucceeded, large, strings.Repeat(large, 20))
		report := r.snapshot()
		if size := jsonSize(report); size > api.MaxRunReport || !report.Detail.Problems[0].Fatal || len(report.Detail.Plan) == 0 {
			t.Errorf("the report has %d bytes and %d steps, want at most %d, with the fatal problem", size, len(report.Detail.Plan), api.MaxRunReport)
		}
	}
}

func TestCleanerHidesOnlySecrets(t *testing.T) {
	c := newCleaner("/source", map[string]string{"KEY": "line one\nline \"two\"", "USER": "postgres", "N": "1"}, "image: postgres")
	const text = `postgres 1 "line one\nline \"two\"" line one: open /source/a and /srv/source/b`
	if got, want := c.text(text), `postgres 1 "${KEY}" ${KEY}: open a and /srv/source/b`; got != want {
		t.Errorf("text = %s, want %s", got, want)
	}
}

func FuzzProblemIsLimited(f *testing.F) {
	f.Add("read Compose project: a/compose.yaml:12: wrong")
	f.Add("compose.yaml: yaml: line 99999999999999999999: é")
	f.Fuzz(func(t *testing.T, text string) {
		if p := newCleaner("/source", nil, "").problem(parseProblem(text, true)); jsonSize(p) > maxProblemBytes || jsonSize(shorten(text, 20)) > 20 {
			t.Errorf("%q gives %+v", text, p)
		}
	})
}
