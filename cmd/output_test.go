package cmd

import (
	"strings"
	"testing"
)

func TestUserTextCannotForgeRows(t *testing.T) {
	const text, shown = "a\nb\tc\r\x1b[2Jd\u2028e", `a\nb\tc[2Jd\u2028e`
	var out strings.Builder
	o := &output{w: &out, errOut: &out}
	o.table([][]string{{"Name", "N"}, {text, "1"}})
	o.pairs([]pair{{text, text}, {"K", "v"}})
	o.heading(text)
	o.line("%s", "a\x1b]0;title\x07b")
	o.warn("%s", "a\x1b[2Jb")
	want := pad("Name", len(shown)) + "  N\n" + shown + "  1\n" +
		shown + " = " + shown + "\n" + pad("K", len(shown)) + " = v\n" +
		"\n" + shown + "\n" + "a]0;titleb\n" + "Warning: a[2Jb\n"
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &out, want)
	}
}

func TestLinesKeepOnlyTheirOwnColors(t *testing.T) {
	var out strings.Builder
	o := &output{w: &out, color: true}
	o.line("%s %s", o.bold("a"), "\x1b[8mb")
	if want := "\x1b[1ma\x1b[0m [8mb\n"; out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}
