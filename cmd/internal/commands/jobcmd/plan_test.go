package jobcmd

import (
	"bytes"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
)

func TestDiffColors(t *testing.T) {
	side := func(text string) *cluster.Job {
		job, err := cluster.DecodeJob([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return job
	}
	diff := cluster.Diff(side(`{"ID": "web", "Meta": {"a": "1"}, "TaskGroups": [{"Name": "web", "Tasks": [{"Name": "x"}]}]}`),
		side(`{"ID": "web", "Meta": {"b": "\u001b[2J"}, "TaskGroups": [{"Name": "web", "Count": 2, "Tasks": [{"Name": "x"}]}]}`), true)
	diff.Annotate(map[string]cluster.DesiredUpdates{"web": {Place: 1}})
	for terminal, want := range map[bool]string{
		false: "+/- Job: \"web\"\n- Meta[a]: \"1\"\n+ Meta[b]: \"[2J\"\n+/- Task Group: \"web\" (1 create)\n  +/- Count: \"1\" => \"2\" (forces create)\n      Task: \"x\" (forces create/destroy update)\n",
		true: "\x1b[33m+/-\x1b[0m \x1b[1mJob\x1b[0m: \"web\"\n\x1b[31m-\x1b[0m Meta[a]: \"1\"\n\x1b[32m+\x1b[0m Meta[b]: \"[2J\"\n" +
			"\x1b[33m+/-\x1b[0m \x1b[1mTask Group\x1b[0m: \"web\" (\x1b[32m1 create\x1b[0m)\n  \x1b[33m+/-\x1b[0m Count: \"1\" => \"2\" (forces create)\n" +
			"      \x1b[1mTask\x1b[0m: \"x\" (forces create/destroy update)\n",
	} {
		var out bytes.Buffer
		display.DiffPrinter{Output: &cli.Output{Printer: termfmt.Printer{Out: &out, Color: terminal}}, Verbose: false}.Job(diff)
		if out.String() != want {
			t.Errorf("terminal %v:\n%q, want\n%q", terminal, out.String(), want)
		}
	}
}

func TestPlanSubmitCommandIsShellQuoted(t *testing.T) {
	for word, want := range map[string]string{"a-b=c": "a-b=c", "": "''", "a b": "'a b'", "it's": `'it'\''s'`, "$x": "'$x'", "-var=n=[1]": "'-var=n=[1]'"} {
		if got := cli.ShellQuote(word); got != want {
			t.Errorf("%q is written %s, want %s", word, got, want)
		}
	}
	s := newSession(t)
	out, status := s.Run("plan", "-var", "count=3", "../../../testdata/jobs/web.hcl")
	if status != exitcode.PlanChanges || !strings.Contains(out, "\ncluster job run -check-index 0 -var=count=3 ../../../testdata/jobs/web.hcl\n") {
		t.Errorf("status %d:\n%s\nwant PlanChanges and the submit command", status, out)
	}
}
