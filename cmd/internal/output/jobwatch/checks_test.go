package jobwatch

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// A check is identified by its name if the job sets one, and otherwise by what it checks.
func TestCheckTitle(t *testing.T) {
	for _, c := range []struct {
		check cluster.CheckStatus
		want  string
	}{
		{cluster.CheckStatus{Check: "alive", Service: "web"}, `check "alive" of service "web"`},
		{cluster.CheckStatus{Check: `service: "web" check`, Service: "web"}, `the check of service "web"`},
		{cluster.CheckStatus{Check: "health", Task: "db"}, `the image HEALTHCHECK of task "db"`},
	} {
		if got := checkTitle(c.check); got != c.want {
			t.Errorf("%+v is called %s, want %s", c.check, got, c.want)
		}
	}
}

// The monitor reports each failing check once, with its output.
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
		t.Errorf("got %q, want %q", got, want)
	}
	now := &State{Target: Target{Job: &cluster.Job{ID: "j"}}, State: rollout.State{Allocs: []api.AllocListStub{a}}, FailingChecks: map[cluster.ID][]string{a.ID: got}}
	if lines := now.checkChanges(nil); len(lines) != 4 || !strings.HasPrefix(lines[0], `Allocation "01010000": check "path"`) {
		t.Errorf("got %q, want 4 lines, starting with check \"path\"", lines)
	}
	if lines := now.checkChanges(now); len(lines) != 0 {
		t.Errorf("reported twice: %q", lines)
	}
	if list := now.failedAllocs(); len(list) != 1 {
		t.Errorf("missing from failedAllocs: %v", list)
	}
}
