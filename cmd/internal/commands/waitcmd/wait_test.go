package waitcmd

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

// onOutput calls a function with each write.
type onOutput func(string)

func (f onOutput) Write(p []byte) (int, error) {
	f(string(p))
	return len(p), nil
}

// The job becomes unhealthy after its deployment has succeeded, and recovers once wait has said so.
func TestWaitsUntilUnhealthyJobRecovers(t *testing.T) {
	const spec = `{"ID": "web", "TaskGroups": [{"Name": "web", "Tasks": [{"Name": "web", "Driver": "raw_exec",
		"Config": {"command": "web"}, "ReadinessProbe": {"Type": "exec", "Command": "true"}}]}]}`
	failProbe := func(f *clitest.Cluster, broken bool) { f.Allocs[0].TaskStates[0].NotReady = broken }
	for name, c := range map[string]struct {
		setBroken func(f *clitest.Cluster, broken bool)
		want      string
	}{
		"readiness probe": {failProbe, "its health checks are failing"},
		"node": {func(f *clitest.Cluster, broken bool) {
			f.Nodes[0].Status = map[bool]string{true: cluster.NodeStatusDown, false: cluster.NodeStatusReady}[broken]
		}, "its node is unreachable"},
		"server without diagnosis": {func(f *clitest.Cluster, broken bool) {
			if broken {
				delete(f.Handlers, api.JobWhyRead)
			}
			failProbe(f, broken)
		}, "not all allocations are ready"},
	} {
		t.Run(name, func(t *testing.T) {
			s := clitest.NewSession(t, Command)
			if _, err := s.Fake.Handlers[api.JobsRegister]("", nil, []byte(`{"Job": `+spec+`}`)); err != nil {
				t.Fatal(err)
			}
			s.Fake.Apply("settle")
			s.Fake.Allocs[0].TaskStates[0].StartedAt = 1
			c.setBroken(s.Fake, true)
			var lines []string
			out := onOutput(func(text string) {
				lines = append(lines, text)
				s.Fake.Mu.Lock()
				defer s.Fake.Mu.Unlock()
				if len(lines) == 1 {
					c.setBroken(s.Fake, false)
					s.Fake.Index++
					s.Fake.Changed.Broadcast()
				}
			})
			status := s.App(out, out).Run(context.Background(), []string{"wait", "-timeout", "1m", "job/web"})
			if status != exitcode.OK || len(lines) != 2 || !strings.Contains(lines[0], c.want) {
				t.Errorf("status %d, output %q; want %q, and then success", status, lines, c.want)
			}
		})
	}
}

func TestPeriodicJobIsRefusedWithoutRetries(t *testing.T) {
	const spec = `{"Job": {"ID": "nightly", "Type": "batch", "Periodic": {"Enabled": true, "Spec": "@daily"}}}`
	s := clitest.NewSession(t, Command)
	if _, err := s.Fake.Handlers[api.JobsRegister]("", nil, []byte(spec)); err != nil {
		t.Fatal(err)
	}
	out, status := s.Run("wait", "-timeout", "20s", "job/nightly")
	if status != exitcode.Error || !strings.Contains(out, "only launches other jobs") {
		t.Errorf("status %d, want an error:\n%s", status, out)
	}
}

func TestSystemJobWithoutANodeIsNotReady(t *testing.T) {
	for _, kind := range []string{"system", "sysbatch"} {
		s := clitest.NewSession(t, Command)
		spec := `{"Job": {"ID": "agent", "Type": "` + kind + `", "TaskGroups": [{"Name": "agent"}]}}`
		if _, err := s.Fake.Handlers[api.JobsRegister]("", nil, []byte(spec)); err != nil {
			t.Fatal(err)
		}
		s.Fake.Apply("settle")
		s.Fake.Allocs = nil
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var output string
		out := onOutput(func(text string) { output += text; cancel() })
		status := s.App(out, out).Run(ctx, []string{"wait", "-timeout", "1m", "job/agent"})
		if status == exitcode.OK || !strings.Contains(output, "no node can run it") {
			t.Errorf("%s job: status %d, want it to keep waiting:\n%s", kind, status, output)
		}
	}
}

func TestFailedCheckIsRepeatedWithoutAChange(t *testing.T) {
	next := error(cluster.Errorf(cluster.CodeUnavailable, "the agent is restarting"))
	target := &waitTarget{Kind: "job", Name: "web", check: func(_ context.Context, a *waitTarget) (err error) {
		err, next, a.Ready = next, nil, true
		return err
	}}
	s := clitest.NewSession(t, func(app *cli.App) *cli.Command {
		return app.NewCommand(cli.Spec{Name: "wait", Short: "wait", Run: func(c *cli.Context) error {
			ctx, cancel := context.WithTimeout(c.Ctx(), 20*time.Second)
			defer cancel()
			return waitForAll(c, ctx, []*waitTarget{target}, nil)
		}})
	})
	if out, status := s.Run("wait"); status != exitcode.OK || !strings.Contains(out, "retrying") {
		t.Errorf("status %d, want success after a retry:\n%s", status, out)
	}
}
