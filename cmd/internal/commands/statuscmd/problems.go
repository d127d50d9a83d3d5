// This file implements `cluster problems`, and the same list in `cluster status`.

package statuscmd

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/incidentlist"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/server/api"
)

// maxStatusProblems limits the problems that `cluster status` prints.
const maxStatusProblems = 10

const problemsNeedUpgrade = "the servers run a version that has no problem list: upgrade them with `cluster upgrade`"

// Problems returns `cluster problems`.
func Problems(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "problems", Short: "list what needs attention, with remedies",
		Long: "The web UI, the metrics and notifications show the same list.\n\n" +
			"With -since, the incidents of that time come first: past problems, deployments, failovers, exits,\n" +
			"out-of-memory kills, reboots and upgrades, each with the command for its logs.\n" + tasklog.TimeHelp + "\n\n" +
			"Exit status: 0 no problems now, 1 error, 2 there are problems.",
		Example: "cluster problems\ncluster problems -since 24h\ncluster problems -json",
		Flags:   []cli.Flag{incidentlist.SinceFlag(), cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			history, err := incidentlist.Read(c, client, api.IncidentFilter{})
			if err != nil {
				return err
			}
			list, err := client.Problems(c.Ctx(), api.Query{Stale: true}) // so that it works without a leader
			if cluster.CodeOf(err) == cluster.CodeNotFound {
				return cluster.Errorf(cluster.CodeNotFound, "list problems: %s", problemsNeedUpgrade)
			}
			if err != nil {
				return err
			}
			if !c.WantsStructured() {
				history.Print(c.Out)
				display.PrintProblems(c.Out, list, len(list.Problems))
			} else if err := c.PrintStructured(struct {
				*api.ProblemList
				History *incidentlist.History `json:",omitempty"`
			}{list, history}); err != nil {
				return err
			}
			if len(list.Problems)+list.Hidden > 0 {
				return &cli.ExitStatus{Status: exitcode.Failed}
			}
			return nil
		},
	})
}

// printStatusProblems prints the section of `cluster status`, unless the caller may read no problem.
func printStatusProblems(c *cli.Context, client *api.Client) {
	list, err := client.Problems(c.Ctx(), api.Query{})
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		return
	}
	c.Out.Heading("Problems")
	switch {
	case cluster.CodeOf(err) == cluster.CodeNotFound:
		c.Out.Line("Unknown: %s", problemsNeedUpgrade)
	case err != nil:
		c.Out.Line("Unknown: %v", err)
	default:
		display.PrintProblems(c.Out, list, maxStatusProblems)
	}
}
