// This file implements `cluster node config`.

package cmd

import (
	"errors"

	"github.com/urfave/cli/v2"
)

func (app *application) nodeConfig() *cli.Command {
	return app.newCommand(commandSpec{
		name: "config", short: "list the servers that this node knows, or give it their new addresses", args: "[HOST:PORT]…", maxArgs: -1,
		long: "Nodes follow address changes by gossip. -update-servers is needed only if a node can reach no\n" +
			"other at its previous address. It reconnects within 15 seconds. The default port is 4647.",
		example: "cluster node config -servers\ncluster node config -update-servers 192.168.1.10",
		flags: []cli.Flag{
			&cli.BoolFlag{Name: "servers", Usage: "list the RPC addresses of the known servers"},
			&cli.BoolFlag{Name: "update-servers", Usage: "reconnect through the servers at the given addresses"},
			jsonFlag(), templateFlag(),
		},
		localAgent: true,
		run: func(c *cmdContext) error {
			update := c.Bool("update-servers")
			if update == c.Bool("servers") || update != c.Args().Present() {
				return errors.New("specify either -servers, or -update-servers with the servers' addresses")
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			if update {
				if err := client.AddServers(c.ctx(), c.Args().Slice()); err != nil {
					return err
				}
				c.out.Line("Updated the server list")
				return nil
			}
			addresses, err := client.Servers(c.ctx())
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				return c.printStructured(addresses)
			}
			for _, address := range addresses {
				c.out.Line("%s", address)
			}
			return nil
		},
	})
}
