// This file implements `cluster volume backups`, and `backup -stored`.

package volumecmd

import (
	"errors"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/storedbackup"
	"github.com/cluster/cluster/server/api"
)

func volumeBackups(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "backups", Short: "list a volume's stored backups", Args: "VOLUME", MinArgs: 1, MaxArgs: 1,
		Long:    "This is `cluster backup list` for one volume.",
		Example: "cluster volume backups postgres",
		Flags:   []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			source, err := storedbackup.FindSource(c, client, c.Args().First())
			if err != nil {
				return err
			}
			stored, err := storedbackup.List(c, client, source)
			if err != nil {
				return err
			}
			return storedbackup.Print(c, stored)
		},
	})
}

// backUpOnNode implements `volume backup -stored`.
func backUpOnNode(c *cli.Context) error {
	if c.NArg() > 1 || c.IsSet("recipient") || c.IsSet("recipients-file") {
		return errors.New("back up volume: with -stored, the volume's backup policy sets the destination and the recipients: specify only the volume")
	}
	client, v, err := findVolume(c, c.Args().First())
	if err != nil {
		return err
	}
	op, err := storedbackup.BackUp(c, client, v)
	if err != nil || !c.WantsStructured() {
		return err
	}
	return c.PrintStructured(op)
}
