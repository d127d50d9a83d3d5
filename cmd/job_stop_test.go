package cmd

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/exitcode"
)

func TestStopByPrefixPrompts(t *testing.T) {
	s := newSession(t)
	s.run("run", "-detach", "testdata/jobs/web.hcl")
	s.fake.apply("settle")
	s.size = terminalSize{80, 24}
	for _, c := range []struct {
		answer, want string
		status       int
	}{{"n\n", "nothing was stopped", exitcode.Error}, {"", "nothing was stopped", exitcode.Error}, {"y\n", "Evaluation ID", exitcode.OK}} {
		s.stdin = c.answer
		if out, status := s.run("job", "stop", "-detach", "we"); status != c.status || !strings.Contains(out, `Stop job "web"? [y/n]`) || !strings.Contains(out, c.want) {
			t.Errorf("%q: status %d, %s", c.answer, status, out)
		}
	}
}
