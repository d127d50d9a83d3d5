// This file implements `cluster alloc exec`.

package alloccmd

import (
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/taskexec"
	"github.com/cluster/cluster/server/api"
)

// ExecSpec defines `cluster alloc exec`.
func ExecSpec() cli.Spec {
	return cli.Spec{
		Name: "exec", Short: "run a command in a running task", Args: "ID " + cli.TrailingCommandArgs, MinArgs: 2, MaxArgs: -1,
		Long: "The command runs as the task's user, in the task's directory and container, with its environment\n" +
			"and resource limits. The exit status is that of the command. If you disconnect or the connection\n" +
			"breaks, the command and all its child processes are killed. In a terminal, type ~. at the start\n" +
			"of a line to disconnect.",
		Example: "cluster alloc exec 8d3c1f7a sh\ncluster alloc exec -task db 8d3c1f7a pg_dump shop >shop.sql\ncluster alloc exec -job web ls -l local",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "task", Usage: "run in task `NAME`, if the allocation has several"},
			&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "in a container, run as `USER[:GROUP]`, by name or ID; also needs the right to change the job"},
			byJobFlag(),
		}, taskexec.Flags()...),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			id, err := resolveAllocOrJob(c, client, c.Args().First(), c.String("task"))
			if err != nil {
				return err
			}
			return taskexec.Interactive(c, client, api.Exec{Alloc: id, Task: c.String("task"), User: c.String("user"), Command: c.Args().Tail()}, api.Query{})
		},
	}
}
