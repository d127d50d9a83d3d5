package cmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// fakeTerminal is a terminal that understands what the live view says to it.
type fakeTerminal struct {
	mu    sync.Mutex
	lines []string
	row   int
	frame func() // called after each write, if not nil
}

func (s *fakeTerminal) Write(p []byte) (int, error) {
	s.mu.Lock()
	text := string(p)
	for text != "" {
		switch {
		case strings.HasPrefix(text, "\x1b["):
			end := strings.IndexFunc(text[2:], func(r rune) bool { return r >= '@' && r <= '~' }) + 2
			n := 0
			_, _ = fmt.Sscanf(text[2:end], "%d", &n)
			switch text[end] {
			case 'A':
				s.row = max(s.row-n, 0)
			case 'J':
				s.lines = s.lines[:min(s.row, len(s.lines))]
			}
			text = text[end+1:]
		case text[0] == '\r':
			text = text[1:]
		default:
			line, rest, ended := strings.Cut(text, "\n")
			plain, _, _ := strings.Cut(line, "\x1b[K")
			for len(s.lines) <= s.row {
				s.lines = append(s.lines, "")
			}
			s.lines[s.row] = stripColors(plain)
			if ended {
				s.row++
			}
			text = rest
		}
	}
	frame := s.frame
	s.mu.Unlock()
	if frame != nil {
		frame()
	}
	return len(p), nil
}

// stripColors takes colours out of a line.
func stripColors(line string) string {
	for {
		before, rest, found := strings.Cut(line, "\x1b[")
		if !found {
			return line
		}
		_, after, _ := strings.Cut(rest, "m")
		line = before + after
	}
}

func (s *fakeTerminal) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Join(s.lines, "\n")
}

// The live view redraws in place: at the end the screen shows one picture, cut to the terminal, and the outcome.
func TestLiveView(t *testing.T) {
	s := newSession(t)
	s.size = terminalSize{width: 100, height: 30}
	var shot fakeTerminal
	if status := s.app(&shot, io.Discard).Run(t.Context(), []string{"run", "testdata/jobs/web.hcl"}); status != exitOK {
		t.Fatalf("status %d\n%s", status, &shot)
	}
	const want = `Job "web", version 0
Evaluation 500003cd  complete
Deployment 600004cd  successful  Deployment completed successfully

Task Group  Desired  Placed  Healthy  Unhealthy  Progress Deadline
web         2        2       2        0          2026-03-01 12:10:00

Allocation  Node  Group  Version  Status   Health   Last Event
800005cd    n1    web    0        running  healthy  Started: Task started by client (10s ago)
800006cd    n2    web    0        running  healthy  Started: Task started by client (10s ago)
Deployment "600004cd" successful`
	if shot.String() != want {
		t.Errorf("the screen shows\n%s", &shot)
	}

	s.size = terminalSize{width: 30, height: 8}
	shot = fakeTerminal{}
	s.app(&shot, io.Discard).Run(t.Context(), []string{"run", "-var", "count=9", "testdata/jobs/web.hcl"})
	lines := strings.Split(shot.String(), "\n")
	for _, l := range lines {
		if len([]rune(l)) > 30 && !strings.HasPrefix(l, "Deployment \"") {
			t.Errorf("%q is wider than the terminal", l)
		}
	}
	if len(lines) != 8 {
		t.Errorf("a screen of 8 lines shows\n%s", &shot)
	}
}

// Interrupting a follower ends the following alone.
func TestMonitorInterruptLeavesJobRunning(t *testing.T) {
	s := newSession(t)
	ctx, stop := context.WithCancel(t.Context())
	s.context = ctx
	var out bytes.Buffer
	seen := &outputWatcher{until: "Monitoring", onMatch: stop}
	status := s.app(io.MultiWriter(&out, seen), &out).Run(ctx, []string{"run", "testdata/jobs/web.hcl"})
	if status != exitInterrupted || !strings.Contains(out.String(), "the operation continues: see `cluster job status web`") {
		t.Errorf("status %d\n%s", status, &out)
	}
	s.context = t.Context()
	if out, status := s.run("job", "status", "-short", "web"); status != exitOK {
		t.Error(out)
	}
}

// An agent that goes away and comes back does not end the following.
func TestMonitorSurvivesAgentOutage(t *testing.T) {
	s := newSession(t)
	var out bytes.Buffer
	seen := &outputWatcher{until: "finished with status", onMatch: func() { s.fake.server.CloseClientConnections() }}
	status := s.app(io.MultiWriter(&out, seen), &out).Run(t.Context(), []string{"run", "testdata/jobs/web.hcl"})
	if status != exitOK || !strings.Contains(out.String(), "successful") {
		t.Errorf("status %d\n%s", status, &out)
	}
}

// Who may not see a job, or not any more, hears that what he asked for goes on.
func TestMonitorWithoutPermission(t *testing.T) {
	s := newSession(t)
	if out, status := s.run("run", "testdata/jobs/web.hcl"); status != exitOK {
		t.Fatal(out)
	}
	id := s.fake.allocs[0].ID.String()
	evaluations, allowed := s.fake.handler[api.JobEvalsList], 3
	s.fake.handler[api.JobEvalsList] = func(arg string, q url.Values, body []byte) (any, error) {
		if allowed--; allowed < 0 {
			return nil, cluster.Errorf(cluster.CodeForbidden, "ACL token not found: it has ended")
		}
		return evaluations(arg, q, body)
	}
	out, status := s.run("run", "-var", "count=3", "testdata/jobs/web.hcl")
	if status != exitUnmonitored || !strings.Contains(out, "Monitoring stopped: ACL token not found") || !strings.Contains(out, "The operation continues: check it with `cluster job status web`") {
		t.Errorf("a token ends: status %d\n%s", status, out)
	}
	if out, status := s.run("alloc", "stop", id); status != exitOK || !strings.Contains(out, "is stopping. Cannot monitor its job: ACL token") {
		t.Errorf("an allocation is stopped: status %d\n%s", status, out)
	}
}

// TestRunWithoutReadPermission: who may submit jobs and not read them has not failed.
func TestRunWithoutReadPermission(t *testing.T) {
	s := newSession(t)
	s.fake.handler[api.JobRead] = func(string, url.Values, []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeForbidden, "Permission denied")
	}
	if out, status := s.run("run", "testdata/jobs/web.hcl"); status != exitUnmonitored || !strings.Contains(out, "The operation continues") {
		t.Errorf("status %d\n%s", status, out)
	}
	if out, status := s.run("run", "-detach", "testdata/jobs/web.hcl"); status != exitOK || strings.Contains(out, "denied") {
		t.Errorf("not followed: status %d\n%s", status, out)
	}
}

func allocStub(group string, status cluster.ClientStatus, change ...func(*api.AllocListStub)) api.AllocListStub {
	var a api.AllocListStub
	a.ID, a.TaskGroup, a.ClientStatus = cluster.ID{byte(len(group)), 1}, group, status
	for _, f := range change {
		f(&a)
	}
	return a
}

func TestResult(t *testing.T) {
	eval := cluster.ID{1}
	done := []*cluster.Evaluation{{ID: eval, Status: cluster.EvalComplete}}
	job := func(kind string, count int) *cluster.Job {
		return &cluster.Job{ID: "j", Type: kind, TaskGroups: []cluster.TaskGroup{{Name: "g", Count: count}}}
	}
	noRoom := func(blocked string) []*cluster.Evaluation {
		return []*cluster.Evaluation{{ID: cluster.ID{2}, Status: blocked}, {ID: eval, Status: cluster.EvalComplete, BlockedEval: cluster.ID{2},
			FailedTGAllocs: map[string]cluster.AllocMetric{"g": {NodesEvaluated: 1, NodesExhausted: 1}}}}
	}
	stepped := append(noRoom("canceled"), &cluster.Evaluation{ID: cluster.ID{3}, Status: cluster.EvalComplete, ModifyIndex: 9})
	stepped[0].ModifyIndex, stepped[0].FailedTGAllocs = 9, stepped[1].FailedTGAllocs
	standsBy := []api.AllocListStub{allocStub("old", cluster.ClientRunning, func(a *api.AllocListStub) { a.JobVersion = 7 }),
		allocStub("g", cluster.ClientPending, func(a *api.AllocListStub) { a.PreviousAllocation = allocStub("old", 0).ID })}
	next := func(a *api.AllocListStub) { a.NextAllocation = cluster.ID{9} }
	follow := func(a *api.AllocListStub) { a.FollowupEvalID = cluster.ID{9} }
	old := func(a *api.AllocListStub) { a.JobVersion = 7 }
	later := []*cluster.Evaluation{{ID: eval, Status: cluster.EvalComplete, CreateIndex: 5}}
	meanwhile := func(a *api.AllocListStub) { a.ModifyIndex = 6 }
	for _, c := range []struct {
		name   string
		scene  monitorState
		want   string // "" for not over
		status int
	}{
		{"pending", monitorState{monitorTarget: monitorTarget{job: job("service", 1), eval: eval}, evals: []*cluster.Evaluation{{ID: eval, Status: "pending"}}}, "", 0},
		{"not planned at all", monitorState{monitorTarget: monitorTarget{job: job("service", 1), eval: eval}, evals: []*cluster.Evaluation{{ID: eval, Status: "failed", StatusDescription: "too hard"}}}, `Evaluation "01000000" failed: too hard`, 2},
		{"no room", monitorState{monitorTarget: monitorTarget{job: job("service", 1), eval: eval}, evals: noRoom("blocked")}, "Job \"j\" could not be fully placed\nTask Group \"g\" (failed to place 1 allocation):\n  * Resources exhausted on 1 node\nEvaluation \"02000000\" waiting for additional capacity to place remainder", 2},
		{"room may have appeared", monitorState{monitorTarget: monitorTarget{job: job("service", 1), eval: eval}, evals: noRoom("pending")}, "", 0},
		{"room appeared", monitorState{monitorTarget: monitorTarget{job: job("service", 0), eval: eval}, evals: noRoom("complete")}, `Job "j": 0 of 0 allocations running`, 0},
		{"room used by the next step", monitorState{monitorTarget: monitorTarget{job: job("service", 0), eval: eval}, evals: stepped}, `Job "j": 0 of 0 allocations running`, 0},
		{"room to come from an old instance", monitorState{monitorTarget: monitorTarget{job: job("service", 2), eval: eval}, evals: noRoom("blocked"), allocs: standsBy}, "", 0},
		{"a deployment under way", monitorState{monitorTarget: monitorTarget{job: job("service", 1), eval: eval}, evals: done, deployment: &cluster.Deployment{Status: "running"}}, "", 0},
		{"a deployment cancelled", monitorState{monitorTarget: monitorTarget{job: job("service", 1), eval: eval}, evals: done, deployment: &cluster.Deployment{ID: eval, Status: "cancelled", StatusDescription: "newer"}}, `Deployment "01000000" cancelled: newer`, 2},
		{"nothing wanted", monitorState{monitorTarget: monitorTarget{job: job("service", 0), eval: eval}, evals: done}, `Job "j": 0 of 0 allocations running`, 0},
		{"running without deployment", monitorState{monitorTarget: monitorTarget{job: job("service", 1), eval: eval}, evals: done, allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning)}}, `Job "j": 1 of 1 allocations running`, 0},
		{"one of two", monitorState{monitorTarget: monitorTarget{job: job("service", 2), eval: eval}, evals: done, allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning)}}, "", 0},
		{"only the old version", monitorState{monitorTarget: monitorTarget{job: job("service", 1), eval: eval}, evals: done, allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning, old)}}, "", 0},
		{"batch running", monitorState{monitorTarget: monitorTarget{job: job("batch", 1), eval: eval}, evals: done, allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning)}}, "", 0},
		{"batch complete", monitorState{monitorTarget: monitorTarget{job: job("batch", 1), eval: eval}, evals: done, allocs: []api.AllocListStub{allocStub("g", cluster.ClientComplete)}}, `Job "j": 1 of 1 allocations complete`, 0},
		{"batch failed once", monitorState{monitorTarget: monitorTarget{job: job("batch", 1), eval: eval}, evals: done, allocs: []api.AllocListStub{allocStub("g", cluster.ClientFailed, next), allocStub("g", cluster.ClientComplete)}}, `Job "j": 1 of 1 allocations complete`, 0},
		{"batch to be tried again", monitorState{monitorTarget: monitorTarget{job: job("batch", 1), eval: eval}, evals: done, allocs: []api.AllocListStub{allocStub("g", cluster.ClientFailed, follow)}}, "", 0},
		{"batch failed", monitorState{monitorTarget: monitorTarget{job: job("batch", 1), eval: eval}, evals: done, allocs: []api.AllocListStub{allocStub("g", cluster.ClientFailed)}}, `Job "j" failed: 1 of 1 allocations failed`, 2},
		{"batch complete before", monitorState{monitorTarget: monitorTarget{job: job("batch", 1), eval: eval, restartCommand: "cluster job start j"}, evals: later, allocs: []api.AllocListStub{allocStub("g", cluster.ClientComplete)}},
			"Nothing was started: job \"j\" has already completed and is unchanged: `cluster job start j` runs it again", 0},
		{"sysbatch complete before", monitorState{monitorTarget: monitorTarget{job: job("sysbatch", 1), eval: eval, restartCommand: "again"}, evals: later, allocs: []api.AllocListStub{allocStub("g", cluster.ClientComplete)}},
			"Nothing was started: job \"j\" has already completed and is unchanged: `again` runs it again", 0},
		{"batch failed before", monitorState{monitorTarget: monitorTarget{job: job("batch", 1), eval: eval, restartCommand: "again"}, evals: later, allocs: []api.AllocListStub{allocStub("g", cluster.ClientFailed)}},
			"Nothing was started: job \"j\" has already failed and is unchanged: `again` runs it again", 2},
		{"batch failed before, to be tried again", monitorState{monitorTarget: monitorTarget{job: job("batch", 1), eval: eval}, evals: later, allocs: []api.AllocListStub{allocStub("g", cluster.ClientFailed, follow)}}, "", 0},
		{"batch running before", monitorState{monitorTarget: monitorTarget{job: job("batch", 1), eval: eval}, evals: later, allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning)}}, "", 0},
		{"batch ended meanwhile", monitorState{monitorTarget: monitorTarget{job: job("batch", 1), eval: eval}, evals: later, allocs: []api.AllocListStub{allocStub("g", cluster.ClientComplete, meanwhile)}}, `Job "j": 1 of 1 allocations complete`, 0},
		{"system", monitorState{monitorTarget: monitorTarget{job: job("system", 1), eval: eval}, evals: done, allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning), allocStub("g", cluster.ClientPending)}}, "", 0},
		{"purged meanwhile", monitorState{monitorTarget: monitorTarget{job: job("service", 1), eval: eval}}, `Job "j" no longer exists: it was purged, or this address now belongs to another cluster`, exitError},
		{"stopping", monitorState{monitorTarget: monitorTarget{job: job("service", 1), until: untilStopped}, allocs: []api.AllocListStub{allocStub("g", cluster.ClientRunning)}}, "", 0},
		{"stopped", monitorState{monitorTarget: monitorTarget{job: job("service", 1), until: untilStopped}, allocs: []api.AllocListStub{allocStub("g", cluster.ClientLost)}}, `Job "j" has stopped`, 0},
		{"forgotten", monitorState{monitorTarget: monitorTarget{job: job("service", 1), until: untilStopped}}, `Job "j" has stopped`, 0},
		{"replaced, unknown", monitorState{monitorTarget: monitorTarget{job: job("service", 1), until: untilReplaced, alloc: cluster.ID{5}}}, `Allocation "05000000" has stopped`, 0},
	} {
		v := c.scene.result()
		if v.done != (c.want != "") || v.text != c.want || v.status != c.status {
			t.Errorf("%s: %+v, want %q", c.name, v, c.want)
		}
	}
}

// Every end of a task is told once, also one that bears an earlier time than what was seen before it.
func TestNewEvents(t *testing.T) {
	event := func(at int64, kind cluster.EventType) cluster.TaskEventView {
		return cluster.TaskEventView{Time: at, Type: kind.String()}
	}
	received, started := event(1, cluster.EventReceived), event(9, cluster.EventStarted)
	ended, again := event(7, cluster.EventTerminated), event(10, cluster.EventRestarting)
	for _, c := range []struct {
		name           string
		old, now, want []cluster.TaskEventView
	}{
		{"the first look", nil, []cluster.TaskEventView{received, started, ended}, []cluster.TaskEventView{ended}},
		{"it ended before its start was on record", []cluster.TaskEventView{received, started}, []cluster.TaskEventView{received, started, ended, again}, []cluster.TaskEventView{ended, again}},
		{"nothing new", []cluster.TaskEventView{started, ended}, []cluster.TaskEventView{started, ended}, nil},
		{"the last one known is forgotten", []cluster.TaskEventView{event(8, cluster.EventDriver)}, []cluster.TaskEventView{ended, again}, []cluster.TaskEventView{again}},
	} {
		got := newEvents(c.old, c.now)
		if !slices.EqualFunc(got, c.want, func(a, b cluster.TaskEventView) bool { return a.Time == b.Time && a.Type == b.Type }) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

// An agent that goes away wakes who follows, however quiet the job is: only then can they be told.
func TestWatchQueryWakesOnUnreachableAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		wake, reads := make(chan struct{}, 1), 0
		go watchQuery(ctx, wake, func(ctx context.Context, q api.Query) (api.Meta, error) {
			reads++
			if reads == 1 {
				return api.Meta{Index: 7}, nil
			}
			return api.Meta{}, cluster.Errorf(cluster.CodeUnavailable, "no agent answers")
		})
		for range 2 {
			select {
			case <-wake:
			case <-time.After(time.Hour):
				t.Error("nobody was told")
			}
		}
		stop()
		synctest.Wait()
	})
}

// `alloc status` says of a failing check what the follower says, and not how the page begins that came with it.
func TestAllocChecksShowHTTPStatus(t *testing.T) {
	var out bytes.Buffer
	(&output{w: &out}).checks(map[string]cluster.CheckStatus{"1": {Check: "path", Status: cluster.CheckFailure, StatusCode: 404, Output: "<!DOCTYPE HTML>\nno"}})
	if !strings.Contains(out.String(), "HTTP 404 Not Found") || strings.Contains(out.String(), "DOCTYPE") {
		t.Error(out.String())
	}
}

// What keeps a change from succeeding is said while it is followed, with the check's own answer, and once.
func TestFailingChecksAreReportedOnce(t *testing.T) {
	start := time.Unix(1000, 0)
	a := allocStub("g", cluster.ClientRunning, func(a *api.AllocListStub) {
		a.TaskStates = map[string]cluster.TaskStateView{"main": {StartedAt: start}}
	})
	check := func(name, status string, code int, output string, after int64) cluster.CheckStatus {
		return cluster.CheckStatus{Check: name, Service: "web", Status: status, StatusCode: code, Output: output, Timestamp: 1000 + after}
	}
	got := describeFailures(a, map[string]cluster.CheckStatus{
		"1": check("path", cluster.CheckFailure, 404, "<html>\nno", 9), "2": check("text", cluster.CheckFailure, 503, "no database\nat all", 9),
		"3": check("port", cluster.CheckFailure, 0, "nomad: connection refused", 9), "4": check("good", cluster.CheckSuccess, 200, "", 9),
		"5": check("early", cluster.CheckFailure, 0, "connection refused", 1), "6": check("new", cluster.CheckPending, 0, "", 9),
		"7": check("so so", cluster.CheckWarning, 0, "half full", 9), "8": check("again", cluster.CheckFailure, 200, "nomad: http ok", 9),
	})
	want := []string{`check "path" of service "web" is failing: HTTP 404 Not Found`, `check "port" of service "web" is failing: connection refused`, `check "so so" of service "web" reports a warning: half full`,
		`check "text" of service "web" is failing: HTTP 503 Service Unavailable: no database`}
	if !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
	now := &monitorState{monitorTarget: monitorTarget{job: &cluster.Job{ID: "j"}}, allocs: []api.AllocListStub{a}, failingChecks: map[cluster.ID][]string{a.ID: got}}
	if lines := now.checkChanges(nil); len(lines) != 4 || !strings.HasPrefix(lines[0], `Allocation "01010000": check "path"`) {
		t.Errorf("%q", lines)
	}
	if lines := now.checkChanges(now); len(lines) != 0 {
		t.Errorf("said again: %q", lines)
	}
	if list := now.failedAllocs(); len(list) != 1 {
		t.Errorf("not told at the end: %v", list)
	}
}

func TestIsTransient(t *testing.T) {
	for err, want := range map[error]bool{
		cluster.Errorf(cluster.CodeUnavailable, "no leader"): true,
		cluster.Errorf(cluster.CodeForbidden, "no"):          false,
		cluster.Errorf(cluster.CodeInternal, "bug"):          false,
		errors.New("connection reset"):                       true,
		fmt.Errorf("read: %w", io.ErrUnexpectedEOF):          true,
	} {
		if isTransient(err) != want {
			t.Errorf("passing(%v) is %t", err, !want)
		}
	}
}

func TestDuration(t *testing.T) {
	for d, want := range map[time.Duration]string{0: "0s", 1500 * time.Millisecond: "1s", 90 * time.Second: "1m30s", 3 * time.Hour: "3h",
		49*time.Hour + time.Second: "2d1h", 400 * 24 * time.Hour: "1y35d", time.Hour + time.Second: "1h"} {
		if got := formatDuration(d); got != want {
			t.Errorf("span(%s) is %q, want %q", d, got, want)
		}
	}
}

// What came from elsewhere cannot steer the terminal.
func TestPrintable(t *testing.T) {
	if got := printable("a\x1b[2Jb\u202e\u009bc\td\n"); got != "a[2Jbc\td\n" {
		t.Errorf("%q", got)
	}
}
