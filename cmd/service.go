// This file implements `cluster service list`.

package cmd

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) serviceList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list registered services", example: "cluster service list",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.ServicesList.Path, api.Query{})
			}
			lists, _, err := client.Services(c.ctx(), api.Query{})
			if err != nil {
				return err
			}
			several := c.namespace("") == cluster.AllNamespaces
			rows := [][]string{{"Service Name", "Tags"}}
			if several {
				rows[0] = slices.Insert(rows[0], 1, "Namespace")
			}
			for _, l := range lists {
				for _, s := range l.Services {
					row := []string{s.ServiceName, formatTags(s.Tags)}
					if several {
						row = slices.Insert(row, 1, l.Namespace)
					}
					rows = append(rows, row)
				}
			}
			if len(rows) == 1 {
				c.out.Line("No services found")
				return nil
			}
			c.out.Table(rows)
			return nil
		},
	})
}

func formatTags(list []string) string { return "[" + strings.Join(list, ",") + "]" }
