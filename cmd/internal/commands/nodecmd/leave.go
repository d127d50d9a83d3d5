// This file implements `cluster leave`.

package nodecmd

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/server/api"
)

// Leave returns `cluster leave`.
func Leave(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "leave", LocalAgent: true, Short: "permanently remove this node from the cluster",
		Long: "The node is drained first, as with `cluster node drain`. A server also transfers leadership and\n" +
			"leaves the Raft configuration. The agent and its supervisor then exit. To return, the node must\n" +
			"join again with a join token. For temporary maintenance, stop the agent instead.\n\n" +
			"The command refuses while the node has the only current replica of a replicated volume.",
		Example: "cluster leave\ncluster leave -deadline 10m",
		Flags: []cli.Flag{
			&cli.DurationFlag{Name: "deadline", Value: time.Hour, Usage: "stop the remaining allocations after `DURATION` (default: 1h)"},
			&cli.BoolFlag{Name: "no-drain", Usage: "stop all allocations immediately instead of draining"},
			&cli.BoolFlag{Name: "force", Usage: "leave even as the last server, with a volume's only current replica, or if no other server acknowledges it; stops the node's allocations"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			force := c.Bool("force")
			if err := client.Leave(c.Ctx(), api.LeaveRequest{Check: true, Force: force}); err != nil {
				return err
			}
			if !force && !c.Bool("no-drain") {
				if err := drainSelf(c, client); err != nil {
					return err
				}
			}
			if err := client.Leave(c.Ctx(), api.LeaveRequest{Force: force}); err != nil {
				return err
			}
			c.Out.Line("This node has left the cluster; its agent is shutting down")
			return nil
		},
	})
}

// drainSelf drains the local agent's node, if it is a client, and waits for the drain to finish.
func drainSelf(c *cli.Context, client *api.Client) error {
	id, err := resolve.SelfNodeID(c, client)
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return nil
	}
	if err != nil {
		return err
	}
	spec := &cluster.DrainSpec{Deadline: c.Duration("deadline")}
	if _, err := client.DrainNode(c.Ctx(), id, api.NodeDrainRequest{DrainSpec: spec, Meta: map[string]string{"message": "node is leaving the cluster"}}); err != nil {
		return err
	}
	return monitorDrain(c, client, id)
}
