// This file implements `cluster volume move` between nodes.

package volumecmd

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/server/api"
)

func volumeMove(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "move", Short: "move a volume to another node or storage class", Args: "VOLUME", MinArgs: 1, MaxArgs: 1,
		Long: "Most data is copied while the tasks keep running. The tasks then stop, the remaining changes are\n" +
			"copied, and the tasks start again. The old data is kept until the move is complete. Interrupting\n" +
			"the command does not stop the move; -cancel does. A replicated volume switches over to its\n" +
			"secondary without copying.\n\n" +
			"A conversion to or from the class replicated stops the tasks until the copy is verified. Between\n" +
			"that class and a share, the volume becomes local first. If the command is interrupted, run it again.",
		Example: "cluster volume move postgres -to db2\ncluster volume move postgres -to db1 -detach\ncluster volume move uploads -class nas\n" +
			"cluster volume move uploads -class local -to web1\ncluster volume move postgres -class replicated -capacity 20GB\ncluster volume move -cancel uploads",
		Flags: []cli.Flag{&cli.StringFlag{Name: "to", Usage: "destination `NODE`, a name or ID prefix"},
			&cli.StringFlag{Name: "class", Usage: "destination storage `CLASS`: local, replicated or a share"},
			&cli.StringFlag{Name: "capacity", Usage: "`SIZE` of a volume that becomes replicated, such as 10GB"},
			&cli.BoolFlag{Name: "cancel", Usage: "cancel the move in progress"},
			&cli.BoolFlag{Name: "detach", Usage: "do not wait for the move to finish"}, cli.JSONFlag(), cli.TemplateFlag()},
		Run: moveVolume,
	})
}

func moveVolume(c *cli.Context) error {
	switch {
	case c.Bool("cancel") && slices.ContainsFunc([]string{"to", "class", "capacity"}, c.IsSet):
		return errors.New("move volume: -cancel takes no destination: specify only the volume")
	case !c.Bool("cancel") && c.String("to") == "" && c.String("class") == "":
		return errors.New("move volume: -to NODE or -class CLASS is required: `cluster node status` and `cluster storage class list` show them")
	case c.IsSet("capacity") && c.String("class") == "":
		return errors.New("move volume: -capacity needs -class replicated")
	}
	client, v, err := findVolume(c, c.Args().First())
	switch {
	case err != nil:
		return err
	case c.Bool("cancel"):
		return cancelMove(c, client, v)
	case c.String("class") != "":
		return moveToClass(c, client, v)
	}
	to, err := resolve.NodeID(c, client, c.String("to"))
	if err == nil {
		v, err = moveToNode(c, client, v, to)
	}
	switch {
	case err != nil:
		return err
	case v.Replication != nil:
		return printOutcome(c, v, "Volume %q is on node %s", v.Name, resolve.NodeName(c, client, v.NodeID))
	case c.WantsStructured():
		return c.PrintStructured(v)
	case v.Move != nil:
		c.Out.Line("Volume %q is moving to node %s: `cluster volume status %[1]s` shows the progress", v.Name, resolve.NodeName(c, client, to))
	default:
		c.Out.Line("Volume %q is on node %s", v.Name, resolve.NodeName(c, client, to))
	}
	return nil
}

// moveToNode returns the volume after the move, or with -detach at its start.
func moveToNode(c *cli.Context, client *api.Client, v *cluster.Volume, to cluster.ID) (*cluster.Volume, error) {
	resp, err := requestMove(c, client, v, to)
	switch {
	case err != nil:
		return nil, err
	case resp.Volume.Replication != nil:
		return awaitReplicatedMove(c, client, resp.Volume, to)
	}
	return followVolume(c, client, resp.Volume, func(v *cluster.Volume) (transfer.OperationStatus, error) {
		if v.Move == nil {
			return transfer.OperationStatus{Done: true}, checkMoved(c, client, v, to)
		}
		copied, err := client.VolumeProgress(c.Ctx(), v.ID)
		fault := copied.Fault + oldNodeHint(copied.Fault)
		if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound { // not found: the move has just ended
			fault = fmt.Sprintf("node %s is unreachable", resolve.NodeName(c, client, to))
		}
		return moveStatus(v, copied, fault), nil
	})
}

// requestMove starts a move to a node, also if the response is lost.
func requestMove(c *cli.Context, client *api.Client, v *cluster.Volume, to cluster.ID) (*api.VolumeResponse, error) {
	send := func() (*api.VolumeResponse, error) { return client.MoveVolume(c.Ctx(), v.ID, to) }
	resp, err := send()
	if err == nil {
		return resp, nil
	}
	resp, err = recoverResponse(c, client, v, err, func(now *cluster.Volume) bool { return destination(now) == to })
	if err != nil || resp.Volume.Move == nil {
		return resp, err
	}
	// The leader may have failed after it recorded the move, and before it told the node to copy.
	return cli.RetryUnavailable(c.Ctx(), send)
}

// destination returns the node that a volume is moving to, or else the one that has it.
func destination(v *cluster.Volume) cluster.ID {
	switch {
	case v.Move != nil:
		return v.Move.To
	case v.Replication != nil && !v.Replication.MoveTo.IsZero():
		return v.Replication.MoveTo
	}
	return v.NodeID
}

// checkMoved returns an error if a move has ended with the volume on another node.
func checkMoved(c *cli.Context, client *api.Client, v *cluster.Volume, to cluster.ID) error {
	if v.NodeID == to {
		return nil
	}
	return fmt.Errorf("move volume %q: the move was canceled: the volume stays on node %s",
		v.Name, resolve.NodeName(c, client, v.NodeID))
}

// moveStatus describes a move to a node or a class that is copying. fault is what delays it, or "".
func moveStatus(v *cluster.Volume, copied cluster.VolumeProgress, fault string) transfer.OperationStatus {
	cancel := volumeCommand("move -cancel", v)
	status := transfer.OperationStatus{Copied: copied}
	status.Continues = fmt.Sprintf("the move continues in the background; to cancel it, run `%s`", cancel)
	if fault != "" {
		status.Warnings = []string{fmt.Sprintf("%s: retrying; to cancel the move, run `%s`", fault, cancel)}
	}
	return status
}
