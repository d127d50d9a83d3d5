// This file implements `cluster service list`.

package servicecmd

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

func serviceList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list registered services", Example: "cluster service list",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.ServicesList.Path, api.Query{})
			}
			lists, _, err := client.Services(c.Ctx(), api.Query{})
			if err != nil {
				return err
			}
			several := c.Namespace("") == cluster.AllNamespaces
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
				c.Out.Line("No services found")
				return nil
			}
			c.Out.Table(rows)
			return nil
		},
	})
}

func formatTags(list []string) string { return "[" + strings.Join(list, ",") + "]" }
