// This file implements `cluster job action`.

package jobcmd

import (
	"errors"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/taskexec"
	"github.com/cluster/cluster/server/api"
)

func jobAction(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "action", Short: "run or list a job's actions", Args: "[NAME]", MaxArgs: 1,
		Long: "An action is a named command, defined in a task as action \"NAME\" { command = … }. It runs in the\n" +
			"same way as `cluster alloc exec`. Without NAME, the job's actions are listed.",
		Example: "cluster job action -job web\ncluster job action -job web flush-cache",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "job", Usage: "`ID` of the job (required)"},
			&cli.StringFlag{Name: "alloc", Usage: "run in allocation `ID` (default: any running allocation)"},
			&cli.StringFlag{Name: "group", Usage: "run in group `NAME`, if several define the action"},
			&cli.StringFlag{Name: "task", Usage: "run in task `NAME`, if several define the action"},
		}, taskexec.Flags()...),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.String("job") == "" {
				return errors.New("run `cluster job action`: -job ID is required")
			}
			key, err := resolve.Job(c, client, c.String("job"))
			if err != nil {
				return err
			}
			q := api.Query{Namespace: key.Namespace}
			if c.NArg() == 0 {
				return listActions(c, client, key)
			}
			e := api.Exec{Job: key.ID, Action: c.Args().First(), Task: c.String("task")}
			if input := c.String("alloc"); input != "" {
				if e.Alloc, err = resolve.AllocID(c, client, input); err != nil {
					return err
				}
			}
			if group := c.String("group"); group != "" {
				q.Params = map[string][]string{"group": {group}}
			}
			return taskexec.Interactive(c, client, e, q)
		},
	})
}

func listActions(c *cli.Context, client *api.Client, key cluster.JobKey) error {
	all, err := client.Actions(c.Ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if err != nil {
		return err
	}
	if len(all) == 0 {
		c.Out.Line("Job %q has no actions", key.ID)
		return nil
	}
	rows := [][]string{{"Name", "Task Group", "Task", "Command"}}
	for _, a := range all {
		rows = append(rows, []string{a.Name, a.TaskGroupName, a.TaskName, a.Command})
	}
	c.Out.Table(rows)
	return nil
}
