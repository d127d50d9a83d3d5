// This file implements `cluster leave`.

package cmd

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) leave() *cli.Command {
	return app.newCommand(commandSpec{
		name: "leave", localAgent: true, short: "permanently remove this node from the cluster",
		long: "The node is drained first, as with `cluster node drain`. A server also transfers leadership and\n" +
			"leaves the Raft configuration. The agent and its supervisor then exit. To return, the node must\n" +
			"join again with a join token. For temporary maintenance, stop the agent instead.",
		example: "cluster leave\ncluster leave -deadline 10m",
		flags: []cli.Flag{
			&cli.DurationFlag{Name: "deadline", Value: time.Hour, Usage: "stop the remaining allocations after `DURATION` (default: 1h)"},
			&cli.BoolFlag{Name: "no-drain", Usage: "stop all allocations immediately instead of draining"},
			&cli.BoolFlag{Name: "force", Usage: "leave even as the last server, or if no other server acknowledges it; stops the node's allocations"}},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			force := c.Bool("force")
			if err := client.Leave(c.ctx(), api.LeaveRequest{Check: true, Force: force}); err != nil {
				return err
			}
			if !force && !c.Bool("no-drain") {
				if err := c.drainSelf(client); err != nil {
					return err
				}
			}
			if err := client.Leave(c.ctx(), api.LeaveRequest{Force: force}); err != nil {
				return err
			}
			c.out.Line("This node has left the cluster; its agent is shutting down")
			return nil
		},
	})
}

// drainSelf drains the local agent's node, if it is a client, and waits for the drain to finish.
func (c *cmdContext) drainSelf(client *api.Client) error {
	id, err := selfNodeID(c, client)
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return nil
	}
	if err != nil {
		return err
	}
	spec := &cluster.DrainSpec{Deadline: c.Duration("deadline")}
	if _, err := client.DrainNode(c.ctx(), id, api.NodeDrainRequest{DrainSpec: spec, Meta: map[string]string{"message": "node is leaving the cluster"}}); err != nil {
		return err
	}
	return c.monitorDrain(client, id)
}
