package projectrun

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

func TestRejectionHasOneCommandForAllOptIns(t *testing.T) {
	r := newTestRun(t, writeSource(t), api.ProjectRunSpec{})
	r.reject(&project.InvalidError{Problems: []project.Problem{{Text: "a", OptIn: "host_paths"}, {Text: "b"},
		{Text: "c", OptIn: "capabilities"}, {Text: "d", OptIn: "host_paths"}}})
	if got := r.reporter.snapshot().Detail.Error; !strings.HasSuffix(got, "\n  cluster project update shop -allow host_paths,capabilities") {
		t.Errorf("got %q", got)
	}
}
