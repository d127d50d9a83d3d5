package cmd

import (
	"context"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

// After a disconnect in the middle of a file, following resumes at the same byte, across rotated
// files.
func TestLogsFollowResumesAfterDisconnect(t *testing.T) {
	s := newSession(t)
	s.Run("run", "-detach", "testdata/jobs/web.hcl")
	s.Fake.Apply("settle")
	var lines strings.Builder
	for range 20 {
		lines.WriteString("a line of text\\n")
	}
	s.Fake.Apply("write server.stdout " + lines.String())
	for _, start := range []struct {
		args string
		want int // expected lines from the existing log
	}{{"", 20}, {"-tail 3", 3}, {"-c 30", 2}} {
		for _, cut := range []string{"cut 30", "cut 64", "cut 295", "cut 310"} {
			s.Fake.Apply(cut)
			ctx, stop := context.WithTimeout(t.Context(), time.Minute)
			out := &clitest.OutputWatcher{Until: "end\n", OnMatch: stop}
			waiting := &clitest.OutputWatcher{}
			seen := &clitest.OutputWatcher{Until: "text\n", OnMatch: func() { s.Fake.Apply("write server.stdout more\\nend\\n") }}
			status := s.App(clitest.Tee{A: out, B: seen}, waiting).Run(ctx, strings.Fields("logs -f -stdout 800005 "+start.args))
			stop()
			got := out.Text.String()
			want := strings.Repeat("a line of text\n", start.want) + "more\nend\n"
			if status != exitcode.OK || got != want {
				t.Errorf("%s %s: status %d, printed\n%s%swant\n%s", start.args, cut, status, got, waiting.Text.String(), want)
			}
			s.Fake.Mu.Lock()
			s.Fake.Output["server.stdout"] = strings.ReplaceAll(lines.String(), `\n`, "\n")
			s.Fake.Mu.Unlock()
		}
	}
}

// Following continues after the merged backlog without a gap or a repeat, also for a user who may
// not list files.
func TestTimedLogsFollowAfterBacklog(t *testing.T) {
	for _, command := range []string{"alloc logs 800005", "job logs web"} {
		for _, mayList := range []bool{true, false} {
			s := newSession(t)
			s.Run("run", "-detach", "testdata/jobs/web.hcl")
			s.Fake.Apply("settle")
			s.Fake.Apply(`write server.stdout -2h ` + strings.Repeat("old ", 30) + `\n-9m first\n-5m third\n-4m unfin`)
			s.Fake.Apply(`write server.stderr -7m second\n`)
			s.Fake.Mu.Lock()
			s.Fake.Allocs = s.Fake.Allocs[:1]
			if !mayList {
				s.Fake.Handlers[api.FSList] = func(string, url.Values, []byte) (any, error) {
					return nil, cluster.Errorf(cluster.CodeForbidden, "Permission denied")
				}
			}
			s.Fake.Mu.Unlock()
			ctx, stop := context.WithTimeout(t.Context(), time.Minute)
			out := &clitest.OutputWatcher{Until: "end\n", OnMatch: stop}
			seen := &clitest.OutputWatcher{Until: "third\n", OnMatch: func() { s.Fake.Apply(`write server.stdout ished\n-1m end\n`) }}
			status := s.App(clitest.Tee{A: out, B: seen}, clitest.Tee{A: out, B: seen}).Run(ctx, strings.Fields(command+" -f -since 1h"))
			stop()
			got := strings.ReplaceAll(out.Text.String(), "web[0] | ", "")
			want := "-9m first\n-7m second\n-5m third\n-4m unfinished\n-1m end\n"
			if strings.HasPrefix(command, "job ") { // the fake cannot search
				want = "Warning: the server runs an older version, so the logs of garbage-collected allocations are left out\n" + want
			}
			if status != exitcode.OK || got != want {
				t.Errorf("%s, may list %t: status %d, printed\n%s\nwant status 0 and\n%s", command, mayList, status, got, want)
			}
		}
	}
}
