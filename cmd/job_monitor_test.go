package cmd

import (
	"bytes"
	"context"
	"io"
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

// The live view shows what each allocation waits for, and how to promote the canaries.
func TestLiveViewOfCanaries(t *testing.T) {
	s := newSession(t)
	if out, status := s.Run("run", "testdata/jobs/tried.hcl"); status != exitcode.OK {
		t.Fatal(out)
	}
	s.Size = cli.TerminalSize{Width: 130, Height: 30}
	var shot clitest.Terminal
	if status := s.App(&shot, io.Discard).Run(t.Context(), []string{"run", "-var", "release=2", "testdata/jobs/tried.hcl"}); status != exitcode.OK {
		t.Fatalf("status %d, want 0:\n%s", status, &shot)
	}
	for _, want := range []string{
		"Task Group  Promoted  Canaries  Desired",
		"800009cd    n1    web    1        running  healthy  promotion",
		"800005cd    n1    web    0        running  healthy  promotion",
		"`cluster deployment promote 600008cd` rolls out version 1; `cluster deployment fail 600008cd` aborts the deployment",
	} {
		if !strings.Contains(shot.String(), want) {
			t.Errorf("the screen lacks %q:\n%s", want, &shot)
		}
	}
}

// The live view redraws in place: the final screen has one frame, truncated to the terminal, and
// the result.
func TestLiveView(t *testing.T) {
	s := newSession(t)
	s.Size = cli.TerminalSize{Width: 100, Height: 30}
	var shot clitest.Terminal
	if status := s.App(&shot, io.Discard).Run(t.Context(), []string{"run", "testdata/jobs/web.hcl"}); status != exitcode.OK {
		t.Fatalf("status %d, want 0:\n%s", status, &shot)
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
		t.Errorf("the screen shows\n%s\nwant\n%s", &shot, want)
	}

	s.Size = cli.TerminalSize{Width: 30, Height: 8}
	shot = clitest.Terminal{}
	s.App(&shot, io.Discard).Run(t.Context(), []string{"run", "-var", "count=9", "testdata/jobs/web.hcl"})
	lines := strings.Split(shot.String(), "\n")
	for _, l := range lines {
		if len([]rune(l)) > 30 && !strings.HasPrefix(l, "Deployment \"") {
			t.Errorf("%q is wider than the terminal", l)
		}
	}
	if len(lines) != 8 {
		t.Errorf("the screen shows\n%s\nwant 8 lines", &shot)
	}
}

// An interrupt stops only the monitoring.
func TestMonitorInterruptLeavesJobRunning(t *testing.T) {
	s := newSession(t)
	ctx, stop := context.WithCancel(t.Context())
	s.Context = ctx
	var out bytes.Buffer
	seen := &clitest.OutputWatcher{Until: "Monitoring", OnMatch: stop}
	status := s.App(io.MultiWriter(&out, seen), &out).Run(ctx, []string{"run", "testdata/jobs/web.hcl"})
	if status != exitcode.Interrupted || !strings.Contains(out.String(), "the operation continues: see `cluster job status web`") {
		t.Errorf("status %d\n%s\nwant an interrupt and \"the operation continues\"", status, &out)
	}
	s.Context = t.Context()
	if out, status := s.Run("job", "status", "-short", "web"); status != exitcode.OK {
		t.Error(out)
	}
}

// Monitoring continues after the connection to the agent breaks.
func TestMonitorSurvivesAgentOutage(t *testing.T) {
	s := newSession(t)
	var out bytes.Buffer
	seen := &clitest.OutputWatcher{Until: "finished with status", OnMatch: func() { s.Fake.Server.CloseClientConnections() }}
	status := s.App(io.MultiWriter(&out, seen), &out).Run(t.Context(), []string{"run", "testdata/jobs/web.hcl"})
	if status != exitcode.OK || !strings.Contains(out.String(), "successful") {
		t.Errorf("status %d\n%s\nwant status 0 and \"successful\"", status, &out)
	}
}

// A caller who may not read the job, or no longer may, learns that the operation continues.
func TestMonitorWithoutPermission(t *testing.T) {
	s := newSession(t)
	if out, status := s.Run("run", "testdata/jobs/web.hcl"); status != exitcode.OK {
		t.Fatal(out)
	}
	id := s.Fake.Allocs[0].ID.String()
	evaluations, allowed := s.Fake.Handlers[api.JobEvalsList], 3
	s.Fake.Handlers[api.JobEvalsList] = func(arg string, q url.Values, body []byte) (any, error) {
		if allowed--; allowed < 0 {
			return nil, cluster.Errorf(cluster.CodeForbidden, "ACL token not found: it has ended")
		}
		return evaluations(arg, q, body)
	}
	out, status := s.Run("run", "-var", "count=3", "testdata/jobs/web.hcl")
	if status != exitcode.Unmonitored || !strings.Contains(out, "Monitoring stopped: ACL token not found") || !strings.Contains(out, "The operation continues: check it with `cluster job status web`") {
		t.Errorf("expired token: status %d, want Unmonitored and a hint:\n%s", status, out)
	}
	if out, status := s.Run("alloc", "stop", id); status != exitcode.OK || !strings.Contains(out, "is stopping. Cannot monitor its job: ACL token") {
		t.Errorf("alloc stop: status %d, want 0 and \"Cannot monitor its job\":\n%s", status, out)
	}
}

// A caller who may submit jobs but not read them does not get a failure.
func TestRunWithoutReadPermission(t *testing.T) {
	s := newSession(t)
	s.Fake.Handlers[api.JobRead] = func(string, url.Values, []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeForbidden, "Permission denied")
	}
	if out, status := s.Run("run", "testdata/jobs/web.hcl"); status != exitcode.Unmonitored || !strings.Contains(out, "The operation continues") {
		t.Errorf("status %d\n%s\nwant Unmonitored and \"The operation continues\"", status, out)
	}
	if out, status := s.Run("run", "-detach", "testdata/jobs/web.hcl"); status != exitcode.OK || strings.Contains(out, "denied") {
		t.Errorf("-detach: status %d, want 0 and no denial:\n%s", status, out)
	}
}
