package cmd

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/termfmt"
)

func TestUserTextCannotForgeRows(t *testing.T) {
	const text, shown = "a\nb\tc\r\x1b[2Jd\u2028e", `a\nb\tc[2Jd\u2028e`
	var out strings.Builder
	o := &output{termfmt.Printer{Out: &out, ErrOut: &out}}
	o.Table([][]string{{"Name", "N"}, {text, "1"}})
	o.pairs([]pair{{text, text}, {"K", "v"}})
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
	o := &output{termfmt.Printer{Out: &out, Color: true}}
	o.Line("%s %s", o.Bold("a"), "\x1b[8mb")
	if want := "\x1b[1ma\x1b[0m [8mb\n"; out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}
