// This file prints the cluster's problems.

package display

import (
	"strings"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

// PrintProblems prints at most limit problems. Those that another has caused are indented below it.
func PrintProblems(o *cli.Output, list *api.ProblemList, limit int) {
	const red, yellow = "31", "33"
	for i, p := range list.Problems[:min(len(list.Problems), limit)] {
		indent, color := "", yellow
		if p.CausedBy != "" {
			indent = "  "
		} else if i > 0 {
			o.Line("")
		}
		if p.Severity == api.SeverityCritical {
			color = red
		}
		facts := string(p.Code)
		if !p.Since.IsZero() {
			facts += ", started " + o.Since(p.Since)
		}
		if !p.SilencedUntil.IsZero() {
			facts += ", silenced by maintenance"
		}
		o.Line("%s%s: %s %s", indent, o.Paint(color, termfmt.Capitalize(string(p.Severity))), termfmt.OneLine(p.Title), o.Faint("["+facts+"]"))
		if p.Detail != "" {
			o.Line("%s  Cause: %s", indent, termfmt.OneLine(p.Detail))
		}
		if p.Command != "" {
			p.Remedy += ": `" + p.Command + "`"
		}
		o.Line("%s  Remedy: %s", indent, termfmt.OneLine(p.Remedy))
	}
	var notes []string
	if more := len(list.Problems) - limit; more > 0 {
		notes = append(notes, termfmt.Plural(more, "more problem")+": see `cluster problems`")
	}
	if list.Hidden > 0 {
		notes = append(notes, termfmt.Plural(list.Hidden, "problem")+" not shown, for lack of permission: use a server's agent, or `cluster login`")
	}
	switch {
	case len(notes) > 0 && len(list.Problems) > 0:
		o.Line("\n%s", strings.Join(notes, "\n"))
	case len(notes) > 0:
		o.Line("%s", notes[0])
	case len(list.Problems) == 0:
		o.Line("No problems")
	}
}
