// This file implements `cluster access` and its open and close subcommands, which turn
// authentication off and on.

package cmd

import (
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

// access returns the `cluster access` command, the simple front end to ACLs.
func (app *application) access() *cli.Command {
	return parentCommand("access", "manage who can use the cluster, and view the audit log", app.accessAdd(), app.accessList(), app.accessShow(), app.accessUpdate(), app.accessRemove(), app.accessPipeline(), app.accessClose(), app.accessOpen(), app.accessLog())
}

func (app *application) accessClose() *cli.Command {
	return app.newCommand(commandSpec{
		name: "close", short: "require authentication for the API",
		long: "Every request then needs an ACL token, unless it comes from a local administrator: root, the\n" +
			"agent's user, or a member of the group \"cluster\". Root inside a task or container does not\n" +
			"count. On a server, local administrators have full access. On other nodes they can view the\n" +
			"cluster and manage that node.\n\n" +
			"New clusters require authentication. Clusters created with version 0.1.0 do not until you\n" +
			"run this command.",
		example: "cluster access close",
		run: func(c *cmdContext) error {
			return c.setAccess(true, "Authentication is required: root and the group \"cluster\" have full access on servers; all other users need a token")
		},
	})
}

func (app *application) accessOpen() *cli.Command {
	return app.newCommand(commandSpec{
		name: "open", short: "allow nearly full access without a token on the cluster's nodes",
		long: "Every user and task on a host that runs an agent gets the same access as in version 0.1.0.\n" +
			"That includes running jobs, and therefore root access to all nodes. Existing tokens keep\n" +
			"working.",
		example: "cluster access open",
		run: func(c *cmdContext) error {
			return c.setAccess(false, "Authentication is not required: every user and task on a node has nearly full access")
		},
	})
}

func (c *cmdContext) setAccess(closed bool, done string) error {
	client, err := c.client()
	if err != nil {
		return err
	}
	if err := client.SetAccess(c.ctx(), api.Access{Closed: closed}); err != nil {
		return err
	}
	c.out.Line("%s", done)
	return nil
}
