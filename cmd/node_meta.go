// This file implements `cluster node meta`.

package cmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func nodeIDFlag() cli.Flag {
	return &cli.StringFlag{Name: "node-id", Usage: "node `ID` or name (default: the node of the agent that the command connects to)"}
}

// metaNode resolves the node of a `node meta` command. The default is the agent's own node.
func (c *cmdContext) metaNode(client *api.Client, input string) (cluster.ID, error) {
	if input == "" {
		return selfNodeID(c, client)
	}
	return c.resolveNodeID(client, input)
}

func (app *application) nodeMetaRead() *cli.Command {
	return app.newCommand(commandSpec{
		name: "read", short: "show a node's metadata", args: "[ID|NAME]", maxArgs: 1,
		example: "cluster node meta read\ncluster node meta read -json box-2", flags: []cli.Flag{nodeIDFlag(), jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			id, err := c.metaNode(client, cmp.Or(c.Args().First(), c.String("node-id")))
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.NodeMetaRead.Path+"?node_id="+id.String(), api.Query{})
			}
			meta, err := client.NodeMeta(c.ctx(), id)
			if err != nil {
				return err
			}
			c.out.meta(meta)
			return nil
		},
	})
}

func (app *application) nodeMetaApply() *cli.Command {
	return app.newCommand(commandSpec{
		name: "apply", short: "set or unset a node's metadata without a restart", args: "[KEY=VALUE]…", maxArgs: -1,
		long: "Constraints and templates refer to metadata as ${meta.KEY}. These values override the client {\n" +
			"meta } block of the node's configuration and persist across restarts. They affect new placements\n" +
			"only, not running allocations.",
		example: "cluster node meta apply -node-id box-2 rack=7 disk=ssd\ncluster node meta apply -unset rack,disk",
		flags: []cli.Flag{nodeIDFlag(),
			&cli.StringFlag{Name: "unset", Usage: "remove the comma-separated `KEYS`"}, jsonFlag()},
		run: func(c *cmdContext) error {
			change := map[string]*string{}
			for _, word := range c.Args().Slice() {
				key, value, given := strings.Cut(word, "=")
				if !given || key == "" {
					return fmt.Errorf("read %q: expected KEY=VALUE; select the node with -node-id", truncateInput(word))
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
			client, err := c.client()
			if err != nil {
				return err
			}
			id, err := c.metaNode(client, c.String("node-id"))
			if err != nil {
				return err
			}
			meta, err := client.ApplyNodeMeta(c.ctx(), id, change)
			if err != nil {
				return err
			}
			if c.Bool("json") {
				return c.out.JSON(meta)
			}
			c.out.meta(meta)
			return nil
		},
	})
}

// meta prints a node's effective metadata and the source of each value.
func (o *output) meta(m *cluster.NodeMeta) {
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
