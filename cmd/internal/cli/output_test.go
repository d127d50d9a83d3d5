package cli

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
)

func TestUserTextCannotForgeRows(t *testing.T) {
	const text, shown = "a\nb\tc\r\x1b[2Jd\u2028e", `a\nb\tc[2Jd\u2028e`
	var out strings.Builder
	o := &Output{termfmt.Printer{Out: &out, ErrOut: &out}}
	o.Table([][]string{{"Name", "N"}, {text, "1"}})
	o.Pairs([]Pair{{text, text}, {"K", "v"}})
	o.Heading(text)
	o.Line("%s", "a\x1b]0;title\x07b")
	o.Warn("%s", "a\x1b[2Jb")
	want := termfmt.Pad("Name", len(shown)) + "  N\n" + shown + "  1\n" +
		shown + " = " + shown + "\n" + termfmt.Pad("K", len(shown)) + " = v\n" +
		"\n" + shown + "\n" + "a]0;titleb\n" + "Warning: a[2Jb\n"
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &out, want)
	}
}

func TestLinesKeepOnlyTheirOwnColors(t *testing.T) {
	var out strings.Builder
	o := &Output{termfmt.Printer{Out: &out, Color: true}}
	o.Line("%s %s", o.Bold("a"), "\x1b[8mb")
	if want := "\x1b[1ma\x1b[0m [8mb\n"; out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}

// A suggested command must find the job even without the current command's flags.
func TestJobCommandIncludesNamespace(t *testing.T) {
	for _, c := range []struct{ nomadEnv, clusterEnv, namespace, id, want string }{
		{"", "", "default", "web", "cluster job status web"},
		{"", "", "team", "web", "cluster job status -namespace=team web"},
		{"", "team", "team", "web", "cluster job status web"},
		{"team", "", "team", "web", "cluster job status web"},
		{"team", "", "default", "web", "cluster job status -namespace=default web"},
		{"other", "team", "team", "web", "cluster job status web"},
		{"", "", "default", "it's", `cluster job status 'it'\''s'`},
	} {
		command := testContext(t, "", map[string]string{"NOMAD_NAMESPACE": c.nomadEnv, "CLUSTER_NAMESPACE": c.clusterEnv})
		if got := command.JobCommand("status", cluster.JobKey{Namespace: c.namespace, ID: c.id}); got != c.want {
			t.Errorf("%+v: %s, want %s", c, got, c.want)
		}
	}
}
