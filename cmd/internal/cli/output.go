package cli

import (
	"cmp"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
)

// Output prints the tables and messages of commands. It is not safe for concurrent use.
type Output struct{ termfmt.Printer }

// NewOutput returns a printer that uses color on a terminal, unless plain or the environment
// disables it.
func (app *App) NewOutput(plain bool) *Output {
	o := &Output{termfmt.Printer{Out: app.Stdout, ErrOut: app.Stderr, Now: app.Now}}
	_, o.IsTerminal = app.Terminal()
	o.Color = o.IsTerminal && !plain && app.Getenv("NO_COLOR") == "" && app.Getenv("NOMAD_CLI_NO_COLOR") == "" && app.Getenv("TERM") != "dumb"
	return o
}

// Pair is one key-value line.
type Pair struct{ Key, Value string }

// Pairs prints "Key = value" lines with aligned equals signs.
func (o *Output) Pairs(list []Pair) {
	width := 0
	for _, p := range list {
		width = max(width, utf8.RuneCountInString(termfmt.OneLine(p.Key)))
	}
	for _, p := range list {
		fmt.Fprintf(o.Out, "%s = %s\n", o.Bold(termfmt.Pad(termfmt.OneLine(p.Key), width)), o.Status(termfmt.OneLine(termfmt.OrNone(p.Value))))
	}
}

// WarnJob prints a job's warnings to standard error, so that they stay out of parsed output.
func (o *Output) WarnJob(list []string) {
	if len(list) > 0 {
		fmt.Fprintln(o.ErrOut, termfmt.Printable("Job Warnings:\n"+strings.Join(list, "\n")))
	}
}

// ShellQuote quotes a word for a POSIX shell.
func ShellQuote(word string) string { return cluster.ShellWord(word) }

// Footnotes prints lines below a table, if there are any.
func (o *Output) Footnotes(lines []string) {
	if len(lines) > 0 {
		o.Line("")
	}
	for _, text := range lines {
		o.Line("%s", text)
	}
}

// JobCommand returns a `cluster job` command line for use in messages. It includes -namespace if
// the environment or the login selects another one, because the user may not repeat the flags of
// the current command.
func (c *Context) JobCommand(verb string, key cluster.JobKey) string {
	return c.NameCommand("job "+verb, key)
}

// NameCommand is JobCommand for any command that takes a name, such as that of a project.
func (c *Context) NameCommand(command string, key cluster.JobKey) string {
	line := "cluster " + command
	if chosen := cmp.Or(c.App.Getenv("CLUSTER_NAMESPACE"), c.App.Getenv("NOMAD_NAMESPACE"), c.LoginNamespace(), cluster.DefaultNamespace); key.Namespace != chosen {
		line += " -namespace=" + ShellQuote(key.Namespace)
	}
	return line + " " + ShellQuote(key.ID)
}
