// Package accesscmd implements `cluster access`.
package accesscmd

import (
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

// Command returns the `cluster access` command, the simple front end to ACLs.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("access", "manage who can use the cluster, and view the audit log", accessAdd(app), accessList(app), accessShow(app), accessUpdate(app), accessRemove(app), accessPipeline(app), accessClose(app), accessOpen(app), accessLog(app))
}

func accessClose(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "close", Short: "require authentication for the API",
		Long: "Every request then needs an ACL token, unless it comes from a local administrator: root, the\n" +
			"agent's user, or a member of the group \"cluster\". Root inside a task or container does not\n" +
			"count. On a server, local administrators have full access. On other nodes they can view the\n" +
			"cluster and manage that node.\n\n" +
			"New clusters require authentication. Clusters created with version 0.1.0 do not until you\n" +
			"run this command.",
		Example: "cluster access close",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			return setAccess(c, client, true, "Authentication is required: root and the group \"cluster\" have full access on servers; all other users need a token")
		},
	})
}

func accessOpen(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "open", Short: "allow nearly full access without a token on the cluster's nodes",
		Long: "Every user and task on a host that runs an agent gets the same access as in version 0.1.0.\n" +
			"That includes running jobs, and therefore root access to all nodes. Existing tokens keep\n" +
			"working.",
		Example: "cluster access open",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			return setAccess(c, client, false, "Authentication is not required: every user and task on a node has nearly full access")
		},
	})
}

func setAccess(c *cli.Context, client *api.Client, closed bool, done string) error {
	if err := client.SetAccess(c.Ctx(), api.Access{Closed: closed}); err != nil {
		return err
	}
	c.Out.Line("%s", done)
	return nil
}
