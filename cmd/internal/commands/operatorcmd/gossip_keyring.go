// This file implements `cluster operator gossip keyring`.

package operatorcmd

import (
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

func keyringList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list gossip encryption keys",
		Example: "cluster operator gossip keyring list",
		Flags:   []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			view, err := client.Keyring(c.Ctx())
			if err != nil {
				return err
			}
			return showKeyring(c, view)
		},
	})
}

func keyringRotate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "rotate", Short: "rotate the gossip encryption key on all nodes",
		Long: "Rotation causes no downtime: the new key is installed on every node, then activated, and then\n" +
			"the old key is removed. Nodes that are down receive the key when they return.",
		Example: "cluster operator gossip keyring rotate",
		Flags:   []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			view, err := client.RotateKeyring(c.Ctx())
			if err != nil {
				return err
			}
			return showKeyring(c, view)
		},
	})
}

func showKeyring(c *cli.Context, view *api.KeyringView) error {
	if c.WantsStructured() {
		return c.PrintStructured(view)
	}
	rows := [][]string{{"Key", "Use"}}
	for i, name := range view.Keys {
		use := "decrypts"
		if i == 0 {
			use = "encrypts and decrypts"
		}
		rows = append(rows, []string{name, use})
	}
	c.Out.Table(rows)
	if view.Rotating {
		c.Out.Line("\nA rotation is in progress; %d live nodes do not have version %d yet", len(view.Waiting), view.Version)
	}
	for _, id := range view.Waiting {
		c.Out.Line("  %s", id)
	}
	return nil
}
