// This file implements `cluster volume anonymous`.

package volumecmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/server/api"
)

func anonymousList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list the anonymous volumes that have data",
		Example: "cluster volume anonymous list\ncluster volume anonymous list -namespace '*' -json",
		Flags:   []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		Run: cli.ListAction(api.AnonymousVolumesList.Path, "No anonymous volumes have data", (*api.Client).AnonymousVolumes,
			[]string{"ID", "Namespace", "Replica", "Path", "Node", "State", "Host Path"}, func(v api.AnonymousVolume) []string {
				state := "unused"
				if v.NodeLost {
					state = "node down"
				} else if v.InUse {
					state = "in use"
				}
				return []string{v.ID.Short(), v.Namespace, cluster.AllocationName(v.JobID, v.TaskGroup, int(v.Index)), v.Path, v.NodeName, state, v.HostPath}
			}),
	})
}

func anonymousDelete(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "delete", Short: "delete an anonymous volume and its data", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Long:    "The volume must not be in use, and its node must be up.",
		Example: "cluster volume anonymous delete 8d3c1f7a",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			all, _, err := client.AnonymousVolumes(c.Ctx(), api.Query{Namespace: resolve.LookupNamespace(c)})
			if err != nil {
				return err
			}
			prefix := strings.ToLower(c.Args().First())
			all = slices.DeleteFunc(all, func(v api.AnonymousVolume) bool {
				return len(prefix) < resolve.MinIDPrefix || !strings.HasPrefix(v.ID.String(), prefix)
			})
			if len(all) != 1 {
				return fmt.Errorf("find anonymous volume %q: %d volumes match: use an ID from `cluster volume anonymous list`", cli.TruncateInput(prefix), len(all))
			}
			v := all[0]
			if err := client.DeleteAnonymousVolume(c.Ctx(), v.Namespace, v.ID); err != nil {
				return fmt.Errorf("delete anonymous volume %s on node %s: %w", v.ID.Short(), v.NodeName, err)
			}
			c.Out.Line("Deleted the anonymous volume %s of job %q on node %s", v.Path, v.JobID, v.NodeName)
			return nil
		},
	})
}
