// This file implements `cluster node config`.

package nodecmd

import (
	"errors"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

func nodeConfig(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "config", Short: "list the servers that this node knows, or give it their new addresses", Args: "[HOST:PORT]…", MaxArgs: -1,
		Long: "Nodes follow address changes by gossip. -update-servers is needed only if a node can reach no\n" +
			"other at its previous address. It reconnects within 15 seconds. The default port is 4647.",
		Example: "cluster node config -servers\ncluster node config -update-servers 192.168.1.10",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "servers", Usage: "list the RPC addresses of the known servers"},
			&cli.BoolFlag{Name: "update-servers", Usage: "reconnect through the servers at the given addresses"},
			cli.JSONFlag(), cli.TemplateFlag(),
		},
		LocalAgent: true,
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			update := c.Bool("update-servers")
			if update == c.Bool("servers") || update != c.Args().Present() {
				return errors.New("specify either -servers, or -update-servers with the servers' addresses")
			}
			if update {
				if err := client.AddServers(c.Ctx(), c.Args().Slice()); err != nil {
					return err
				}
				c.Out.Line("Updated the server list")
				return nil
			}
			addresses, err := client.Servers(c.Ctx())
			if err != nil {
				return err
			}
			if c.WantsStructured() {
				return c.PrintStructured(addresses)
			}
			for _, address := range addresses {
				c.Out.Line("%s", address)
			}
			return nil
		},
	})
}
