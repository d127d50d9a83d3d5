package cmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
)

// fakeTerminal interprets the escape sequences of the live view.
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

// stripColors removes color escapes from a line.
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

// The live view redraws in place: the final screen has one frame, truncated to the terminal, and
// the result.
func TestLiveView(t *testing.T) {
	s := newSession(t)
	s.size = terminalSize{width: 100, height: 30}
	var shot fakeTerminal
	if status := s.app(&shot, io.Discard).Run(t.Context(), []string{"run", "testdata/jobs/web.hcl"}); status != exitcode.OK {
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

// An interrupt stops only the monitoring.
func TestMonitorInterruptLeavesJobRunning(t *testing.T) {
	s := newSession(t)
	ctx, stop := context.WithCancel(t.Context())
	s.context = ctx
	var out bytes.Buffer
	seen := &outputWatcher{until: "Monitoring", onMatch: stop}
	status := s.app(io.MultiWriter(&out, seen), &out).Run(ctx, []string{"run", "testdata/jobs/web.hcl"})
	if status != exitcode.Interrupted || !strings.Contains(out.String(), "the operation continues: see `cluster job status web`") {
		t.Errorf("status %d\n%s", status, &out)
	}
	s.context = t.Context()
	if out, status := s.run("job", "status", "-short", "web"); status != exitcode.OK {
		t.Error(out)
	}
}

// Monitoring continues after the connection to the agent breaks.
func TestMonitorSurvivesAgentOutage(t *testing.T) {
	s := newSession(t)
	var out bytes.Buffer
	seen := &outputWatcher{until: "finished with status", onMatch: func() { s.fake.server.CloseClientConnections() }}
	status := s.app(io.MultiWriter(&out, seen), &out).Run(t.Context(), []string{"run", "testdata/jobs/web.hcl"})
	if status != exitcode.OK || !strings.Contains(out.String(), "successful") {
		t.Errorf("status %d\n%s", status, &out)
	}
}

// A caller who may not read the job, or no longer may, learns that the operation continues.
func TestMonitorWithoutPermission(t *testing.T) {
	s := newSession(t)
	if out, status := s.run("run", "testdata/jobs/web.hcl"); status != exitcode.OK {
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
	if status != exitcode.Unmonitored || !strings.Contains(out, "Monitoring stopped: ACL token not found") || !strings.Contains(out, "The operation continues: check it with `cluster job status web`") {
		t.Errorf("a token ends: status %d\n%s", status, out)
	}
	if out, status := s.run("alloc", "stop", id); status != exitcode.OK || !strings.Contains(out, "is stopping. Cannot monitor its job: ACL token") {
		t.Errorf("an allocation is stopped: status %d\n%s", status, out)
	}
}

// A caller who may submit jobs but not read them does not get a failure.
func TestRunWithoutReadPermission(t *testing.T) {
	s := newSession(t)
	s.fake.handler[api.JobRead] = func(string, url.Values, []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeForbidden, "Permission denied")
	}
	if out, status := s.run("run", "testdata/jobs/web.hcl"); status != exitcode.Unmonitored || !strings.Contains(out, "The operation continues") {
		t.Errorf("status %d\n%s", status, out)
	}
	if out, status := s.run("run", "-detach", "testdata/jobs/web.hcl"); status != exitcode.OK || strings.Contains(out, "denied") {
		t.Errorf("not followed: status %d\n%s", status, out)
	}
}

// An unreachable agent must wake the monitor even if the job is idle, so that it can report the
// outage.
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
				t.Error("no wakeup")
			}
		}
		stop()
		synctest.Wait()
	})
}

// Like the monitor, `alloc status` shows a failing check's HTTP status and not the start of the
// HTML page.
func TestAllocChecksShowHTTPStatus(t *testing.T) {
	var out bytes.Buffer
	(&output{termfmt.Printer{Out: &out}}).checks(map[string]cluster.CheckStatus{"1": {Check: "path", Status: cluster.CheckFailure, StatusCode: 404, Output: "<!DOCTYPE HTML>\nno"}})
	if !strings.Contains(out.String(), "HTTP 404 Not Found") || strings.Contains(out.String(), "DOCTYPE") {
		t.Error(out.String())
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
			t.Errorf("isTransient(%v) is %t", err, !want)
		}
	}
}
