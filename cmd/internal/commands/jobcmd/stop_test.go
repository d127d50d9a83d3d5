package jobcmd

import (
	"context"
	"encoding/json"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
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

func TestStopEndsIfJobIsRunAgain(t *testing.T) {
	s := newSession(t)
	s.Run("run", "-detach", "../../../testdata/jobs/web.hcl")
	s.Fake.Apply("settle")
	again, err := json.Marshal(map[string]any{"Job": s.Fake.Allocs[0].Job})
	if err != nil {
		t.Fatal(err)
	}
	deregister := s.Fake.Handlers[api.JobDeregister]
	s.Fake.Handlers[api.JobDeregister] = func(id string, q url.Values, body []byte) (any, error) {
		resp, _ := deregister(id, q, body)
		_, err := s.Fake.Handlers[api.JobsRegister]("", nil, again)
		for ; len(s.Fake.Steps) > 0; s.Fake.Steps = s.Fake.Steps[1:] {
			s.Fake.Steps[0]()
		}
		return resp, err
	}
	var cancel context.CancelFunc
	s.Context, cancel = context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if out, status := s.Run("job", "stop", "web"); status != exitcode.OK || !strings.Contains(out, "started it again") {
		t.Errorf("status %d, %s; want success, and a note that the job runs again", status, out)
	}
}
