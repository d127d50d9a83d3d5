// This file implements `cluster node meta`.

package nodecmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/server/api"
)

func nodeIDFlag() cli.Flag {
	return &cli.StringFlag{Name: "node-id", Usage: "node `ID` or name (default: the node of the agent that the command connects to)"}
}

// metaNode resolves the node of a `node meta` command. The default is the agent's own node.
func metaNode(c *cli.Context, client *api.Client, input string) (cluster.ID, error) {
	if input == "" {
		return resolve.SelfNodeID(c, client)
	}
	return resolve.NodeID(c, client, input)
}

func nodeMetaRead(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "read", Short: "show a node's metadata", Args: "[ID|NAME]", MaxArgs: 1,
		Example: "cluster node meta read\ncluster node meta read -json box-2", Flags: []cli.Flag{nodeIDFlag(), cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			id, err := metaNode(c, client, cmp.Or(c.Args().First(), c.String("node-id")))
			if err != nil {
				return err
			}
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.NodeMetaRead.Path+"?node_id="+id.String(), api.Query{})
			}
			meta, err := client.NodeMeta(c.Ctx(), id)
			if err != nil {
				return err
			}
			printMeta(c.Out, meta)
			return nil
		},
	})
}

func nodeMetaApply(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "apply", Short: "set or unset a node's metadata without a restart", Args: "[KEY=VALUE]…", MaxArgs: -1,
		Long: "Constraints and templates refer to metadata as ${meta.KEY}. These values override the client {\n" +
			"meta } block of the node's configuration and persist across restarts. They affect new placements\n" +
			"only, not running allocations.",
		Example: "cluster node meta apply -node-id box-2 rack=7 disk=ssd\ncluster node meta apply -unset rack,disk",
		Flags: []cli.Flag{nodeIDFlag(),
			&cli.StringFlag{Name: "unset", Usage: "remove the comma-separated `KEYS`"}, cli.JSONFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			change := map[string]*string{}
			for _, word := range c.Args().Slice() {
				key, value, given := strings.Cut(word, "=")
				if !given || key == "" {
					return fmt.Errorf("read %q: expected KEY=VALUE; select the node with -node-id", cli.TruncateInput(word))
				}
				change[key] = &value
			}
			if c.String("unset") != "" {
				for key := range strings.SplitSeq(c.String("unset"), ",") {
					change[strings.TrimSpace(key)] = nil
				}
			}
			if len(change) == 0 {
				return errors.New("set node metadata: specify KEY=VALUE or -unset KEY")
			}
			id, err := metaNode(c, client, c.String("node-id"))
			if err != nil {
				return err
			}
			meta, err := client.ApplyNodeMeta(c.Ctx(), id, change)
			if err != nil {
				return err
			}
			if c.Bool("json") {
				return c.Out.JSON(meta)
			}
			printMeta(c.Out, meta)
			return nil
		},
	})
}

// printMeta prints a node's effective metadata and the source of each value.
func printMeta(o *cli.Output, m *cluster.NodeMeta) {
	rows := [][]string{{"Key", "Value", "Source"}}
	for _, key := range slices.Sorted(maps.Keys(m.Meta)) {
		from := "configuration"
		if m.Dynamic[key] != nil {
			from = "node meta apply"
		}
		rows = append(rows, []string{key, m.Meta[key], from})
	}
	if len(rows) == 1 {
		o.Line("No metadata")
		return
	}
	o.Table(rows)
}
