package projectcmd

import (
	"testing"

	"github.com/cluster/cluster/server/api"
)

func TestRejectionShowsEachProblemOnce(t *testing.T) {
	a, b := api.SourceProblem{Text: "first", Fatal: true}, api.SourceProblem{Text: "second", Fatal: true}
	for _, c := range []struct {
		message string
		detail  *api.ProjectRunDetail
		want    string
	}{
		{"2 problems, such as first", &api.ProjectRunDetail{Problems: []api.SourceProblem{a, b}, Error: "first\nsecond"}, "2 problems:\nfirst\nsecond"},
		{"first", &api.ProjectRunDetail{Problems: []api.SourceProblem{a, {Text: "warning"}}, Error: "first\nadvice"}, "first\nadvice"},
		{"2 problems, such as first", nil, "2 problems, such as first"},
	} {
		run := &api.ProjectRun{Detail: c.detail}
		run.State, run.Message = api.RunRejected, c.message
		if got := failureText(run); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
