// This file implements `cluster operator root keyring`, for the keys that encrypt variables.

package operatorcmd

import (
	"fmt"
	"strconv"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

func rootKeyring(app *cli.App) *cli.Command {
	flags := func() []cli.Flag {
		return []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), &cli.BoolFlag{Name: "verbose", Usage: "print full IDs"}}
	}
	list := func(c *cli.Context, client *api.Client) error {
		keys, err := client.RootKeys(c.Ctx())
		if err != nil {
			return err
		}
		if c.WantsStructured() {
			return c.PrintStructured(keys)
		}
		if len(keys) == 0 {
			c.Out.Line("No keys found: a key is created with the first variable")
			return nil
		}
		rows := [][]string{{"Key", "State", "Variables", "Create Time"}}
		for _, key := range keys {
			id := key.KeyID
			if !c.Bool("verbose") {
				id = id[:min(len(id), 8)]
			}
			rows = append(rows, []string{id, key.State, strconv.Itoa(key.Variables), c.Out.Timestamp(key.CreateTime)})
		}
		c.Out.Table(rows)
		return nil
	}
	return cli.ParentCommand("root", "manage the root keys that encrypt variables", cli.ParentCommand("keyring", "list and rotate root encryption keys",
		app.NewCommand(cli.Spec{
			Name: "list", Short: "list root encryption keys", Example: "cluster operator root keyring list", Flags: flags(),
			RunWithClient: func(c *cli.Context, client *api.Client) error {
				return list(c, client)
			},
		}),
		app.NewCommand(cli.Spec{
			Name: "rotate", Short: "rotate the root key that encrypts variables",
			Long: "Existing variables are re-encrypted in the background, and the old key is then removed.\n" +
				"`cluster operator root keyring list` shows the progress.",
			Example: "cluster operator root keyring rotate",
			Flags:   append(flags(), &cli.BoolFlag{Name: "full", Usage: "accepted for compatibility; variables are always re-encrypted", Hidden: true}, &cli.BoolFlag{Name: "now", Usage: "accepted for compatibility; rotation is always immediate", Hidden: true}),
			RunWithClient: func(c *cli.Context, client *api.Client) error {
				key, err := client.RotateRootKey(c.Ctx())
				if err != nil {
					return fmt.Errorf("rotate root key: %w", err)
				}
				if c.WantsStructured() {
					return c.PrintStructured(key)
				}
				return list(c, client)
			},
		})))
}
