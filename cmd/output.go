package cmd

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/cluster/cluster/cmd/internal/termfmt"
)

// output prints the tables and messages of commands. It is not safe for concurrent use.
type output struct{ termfmt.Printer }

func (app *application) newOutput(plain bool) *output {
	o := &output{termfmt.Printer{Out: app.stdout, ErrOut: app.stderr, Now: app.now}}
	_, o.IsTerminal = app.terminal()
	o.Color = o.IsTerminal && !plain && app.getenv("NO_COLOR") == "" && app.getenv("NOMAD_CLI_NO_COLOR") == "" && app.getenv("TERM") != "dumb"
	return o
}

// pair is one key-value line.
type pair struct{ key, value string }

// pairs prints "Key = value" lines with aligned equals signs.
func (o *output) pairs(list []pair) {
	width := 0
	for _, p := range list {
		width = max(width, utf8.RuneCountInString(termfmt.OneLine(p.key)))
	}
	for _, p := range list {
		fmt.Fprintf(o.Out, "%s = %s\n", o.Bold(termfmt.Pad(termfmt.OneLine(p.key), width)), o.Status(termfmt.OneLine(termfmt.OrNone(p.value))))
	}
}

// warnJob prints a job's warnings to standard error, so that they stay out of parsed output.
func (o *output) warnJob(list []string) {
	if len(list) > 0 {
		fmt.Fprintln(o.ErrOut, termfmt.Printable("Job Warnings:\n"+strings.Join(list, "\n")))
	}
}
