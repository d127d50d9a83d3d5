package jobcmd

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

func TestStopByPrefixPrompts(t *testing.T) {
	s := newSession(t)
	s.Run("run", "-detach", "../../../testdata/jobs/web.hcl")
	s.Fake.Apply("settle")
	s.Size = cli.TerminalSize{Width: 80, Height: 24}
	for _, c := range []struct {
		answer, want string
		status       int
	}{{"n\n", "nothing was stopped", exitcode.Error}, {"", "nothing was stopped", exitcode.Error}, {"y\n", "Evaluation ID", exitcode.OK}} {
		s.Stdin = c.answer
		if out, status := s.Run("job", "stop", "-detach", "we"); status != c.status || !strings.Contains(out, `Stop job "web"? [y/n]`) || !strings.Contains(out, c.want) {
			t.Errorf("%q: status %d, %s; want %d, the prompt and %q", c.answer, status, out, c.status, c.want)
		}
	}
}
