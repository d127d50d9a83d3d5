// This file implements `cluster operator root keyring`, for the keys that encrypt variables.

package cmd

import (
	"fmt"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/server/api"
)

func (app *application) rootKeyring() *cli.Command {
	flags := func() []cli.Flag {
		return []cli.Flag{jsonFlag(), templateFlag(), &cli.BoolFlag{Name: "verbose", Usage: "print full IDs"}}
	}
	list := func(c *cmdContext, client *api.Client) error {
		keys, err := client.RootKeys(c.ctx())
		if err != nil {
			return err
		}
		if c.wantsStructured() {
			return c.printStructured(keys)
		}
		if len(keys) == 0 {
			c.out.Line("No keys found: a key is created with the first variable")
			return nil
		}
		rows := [][]string{{"Key", "State", "Variables", "Create Time"}}
		for _, key := range keys {
			id := key.KeyID
			if !c.Bool("verbose") {
				id = id[:min(len(id), 8)]
			}
			rows = append(rows, []string{id, key.State, strconv.Itoa(key.Variables), c.out.Timestamp(key.CreateTime)})
		}
		c.out.Table(rows)
		return nil
	}
	return parentCommand("root", "manage the root keys that encrypt variables", parentCommand("keyring", "list and rotate root encryption keys",
		app.newCommand(commandSpec{
			name: "list", short: "list root encryption keys", example: "cluster operator root keyring list", flags: flags(),
			run: func(c *cmdContext) error {
				client, err := c.client()
				if err != nil {
					return err
				}
				return list(c, client)
			},
		}),
		app.newCommand(commandSpec{
			name: "rotate", short: "rotate the root key that encrypts variables",
			long: "Existing variables are re-encrypted in the background, and the old key is then removed.\n" +
				"`cluster operator root keyring list` shows the progress.",
			example: "cluster operator root keyring rotate",
			flags:   append(flags(), &cli.BoolFlag{Name: "full", Usage: "accepted for compatibility; variables are always re-encrypted", Hidden: true}, &cli.BoolFlag{Name: "now", Usage: "accepted for compatibility; rotation is always immediate", Hidden: true}),
			run: func(c *cmdContext) error {
				client, err := c.client()
				if err != nil {
					return err
				}
				key, err := client.RotateRootKey(c.ctx())
				if err != nil {
					return fmt.Errorf("rotate root key: %w", err)
				}
				if c.wantsStructured() {
					return c.printStructured(key)
				}
				return list(c, client)
			},
		})))
}
