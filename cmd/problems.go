// This file implements `cluster problems`, and the same list in `cluster status`.

package cmd

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
)

// maxStatusProblems limits the problems that `cluster status` prints.
const maxStatusProblems = 10

const problemsNeedUpgrade = "the servers run a version that has no problem list: upgrade them with `cluster upgrade`"

func (app *application) problems() *cli.Command {
	return app.newCommand(commandSpec{
		name: "problems", short: "list what needs attention, with remedies",
		long: "The web UI, the metrics and notifications show the same list.\n\n" +
			"Exit status: 0 no problems, 1 error, 2 there are problems.",
		example: "cluster problems\ncluster problems -json",
		flags:   []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			list, err := client.Problems(c.ctx(), api.Query{Stale: true}) // so that it works without a leader
			if cluster.CodeOf(err) == cluster.CodeNotFound {
				return cluster.Errorf(cluster.CodeNotFound, "list problems: %s", problemsNeedUpgrade)
			}
			if err != nil {
				return err
			}
			if !c.wantsStructured() {
				c.printProblems(list, len(list.Problems))
			} else if err := c.printStructured(list); err != nil {
				return err
			}
			if len(list.Problems)+list.Hidden > 0 {
				return &agent.ExitStatus{Status: exitcode.Failed}
			}
			return nil
		},
	})
}

// printStatusProblems prints the section of `cluster status`, unless the caller may read no problem.
func (c *cmdContext) printStatusProblems(client *api.Client) {
	list, err := client.Problems(c.ctx(), api.Query{})
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		return
	}
	c.out.Heading("Problems")
	switch {
	case cluster.CodeOf(err) == cluster.CodeNotFound:
		c.out.Line("Unknown: %s", problemsNeedUpgrade)
	case err != nil:
		c.out.Line("Unknown: %v", err)
	default:
		c.printProblems(list, maxStatusProblems)
	}
}

// printProblems prints at most limit problems. Those that another has caused are indented below it.
func (c *cmdContext) printProblems(list *api.ProblemList, limit int) {
	const red, yellow = "31", "33"
	for i, p := range list.Problems[:min(len(list.Problems), limit)] {
		indent, color := "", yellow
		if p.CausedBy != "" {
			indent = "  "
		} else if i > 0 {
			c.out.Line("")
		}
		if p.Severity == api.SeverityCritical {
			color = red
		}
		facts := string(p.Code)
		if !p.Since.IsZero() {
			facts += ", started " + c.out.Since(p.Since)
		}
		c.out.Line("%s%s: %s %s", indent, c.out.Paint(color, termfmt.Capitalize(string(p.Severity))), termfmt.OneLine(p.Title), c.out.Faint("["+facts+"]"))
		if p.Detail != "" {
			c.out.Line("%s  Cause: %s", indent, termfmt.OneLine(p.Detail))
		}
		if p.Command != "" {
			p.Remedy += ": `" + p.Command + "`"
		}
		c.out.Line("%s  Remedy: %s", indent, termfmt.OneLine(p.Remedy))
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
		c.out.Line("\n%s", strings.Join(notes, "\n"))
	case len(notes) > 0:
		c.out.Line("%s", notes[0])
	case len(list.Problems) == 0:
		c.out.Line("No problems")
	}
}
