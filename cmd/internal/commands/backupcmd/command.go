// Package backupcmd implements `cluster backup`.
package backupcmd

import (
	"errors"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

// Command returns `cluster backup`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("backup", "schedule, run, restore and test backups",
		backupRun(app), backupList(app), backupFiles(app), backupRestore(app), backupTest(app),
		cli.ParentCommand("destination", "manage the buckets and directories that store backups",
			destinationAdd(app), destinationList(app), destinationTest(app), destinationRemove(app)),
		cli.ParentCommand("policy", "manage backup schedules and retention", policySet(app), policyList(app), policyRemove(app)),
		backupDismiss(app))
}

// refuseEmptyName runs a command unless its first argument is an empty string.
func refuseEmptyName(run func(*cli.Context, *api.Client) error) func(*cli.Context, *api.Client) error {
	return func(c *cli.Context, client *api.Client) error {
		if c.NArg() > 0 && c.Args().First() == "" { // the request would match no route, as on an old server
			return errors.New("read arguments: the name is empty")
		}
		return run(c, client)
	}
}
