// This file implements `cluster backup dismiss`.

package backupcmd

import (
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func backupDismiss(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "dismiss", Short: "accept that a volume has shrunk", Args: "VOLUME", MinArgs: 1, MaxArgs: 1,
		Long: "When a volume's backups shrink to less than half, the last large one is kept, and `cluster problems`\n" +
			"reports it. This command ends the problem. That backup then expires like any other, so the next\n" +
			"scheduled backup can delete it.",
		Example: "cluster backup dismiss uploads",
		RunWithClient: refuseEmptyName(func(c *cli.Context, client *api.Client) error {
			id, err := resolve.VolumeID(c, client, c.Args().First())
			if err != nil {
				return err
			}
			held, err := client.DismissBackupShrink(c.Ctx(), id)
			if err == nil {
				c.Out.Line("Dismissed. The backup %s (%s) can now expire", termfmt.Printable(held.Place), termfmt.Bytes(held.Bytes))
			}
			return err
		}),
	})
}
