// This file implements the commands for replicated volumes.

package volumecmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
)

func replicaCommandFlags(flags ...cli.Flag) []cli.Flag {
	return append(flags, &cli.BoolFlag{Name: "detach", Usage: "do not wait for the replicas"}, cli.JSONFlag(), cli.TemplateFlag())
}

// awaitReplicatedCreate waits for a creation, growth or conversion.
func awaitReplicatedCreate(c *cli.Context, client *api.Client, request *cluster.ReplicationSpec, v *cluster.Volume) (*cluster.Volume, error) {
	v, err := followReplicas(c, client, v, func(v *cluster.Volume) bool {
		return volumestatus.CheckConverted(request, v) != nil ||
			volumestatus.Provisioned(v) && volumestatus.PrimaryStatus(v.Replication).CapacityBytes >= v.RequestedCapacityMinBytes
	})
	if err == nil {
		err = volumestatus.CheckConverted(request, v)
	}
	if err == nil && v.Replication != nil && volumestatus.PrimaryStatus(v.Replication).Resyncing {
		c.Out.Warn("the volume cannot fail over until it is synchronized: `cluster volume status %s` shows the progress", v.ID.Short())
	}
	return v, err
}

func finishReplicatedCreate(c *cli.Context, client *api.Client, request *cluster.ReplicationSpec, v *cluster.Volume) error {
	v, err := awaitReplicatedCreate(c, client, request, v)
	if err != nil {
		return err
	}
	if v.Replication == nil {
		return printOutcome(c, v, "Volume %q is local: %s on node %s", v.Name, v.HostPath, resolve.NodeName(c, client, v.NodeID))
	}
	return printOutcome(c, v, "Volume %q with ID %s is ready: %s, replicated on %s",
		v.Name, v.ID, termfmt.Bytes(v.RequestedCapacityMinBytes), replicaNodes(c, client, v.Replication))
}

func replicaNodes(c *cli.Context, client *api.Client, r *cluster.Replication) string {
	names := []string{resolve.NodeName(c, client, r.Primary) + " (primary)"}
	if secondary := r.Secondary(); secondary != nil {
		names = append(names, resolve.NodeName(c, client, secondary.NodeID))
	}
	return strings.Join(names, " and ")
}

func awaitReplicatedMove(c *cli.Context, client *api.Client, v *cluster.Volume, to cluster.ID) (*cluster.Volume, error) {
	v, err := followReplicas(c, client, v, func(v *cluster.Volume) bool {
		r := v.Replication
		return r.MoveTo != to && r.Target.IsZero() && (r.Primary != to || volumestatus.Provisioned(v))
	})
	if err == nil && !c.Bool("detach") {
		err = checkMoved(c, client, v, to)
	}
	return v, err
}

// findReplicated returns the volume that the argument names, and the node of -node or zero.
func findReplicated(c *cli.Context) (client *api.Client, v *cluster.Volume, node cluster.ID, err error) {
	if client, v, err = findVolume(c, c.Args().First()); err != nil {
		return nil, nil, node, err
	}
	if v.Replication == nil {
		return nil, nil, node, fmt.Errorf("%s volume %q: it is not replicated: see -replicas in `cluster volume create -h`", c.Command.Name, v.Name)
	}
	if c.String("node") != "" {
		node, err = resolve.NodeID(c, client, c.String("node"))
	}
	return client, v, node, err
}

func volumePromote(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "promote", Short: "continue with a replica that may lack the latest writes", Args: "VOLUME", MinArgs: 1, MaxArgs: 1,
		Long: "Failover needs no command. Use this one only if the cluster cannot tell that a replica is current,\n" +
			"and the other node will not return. Switch that node off first. Writes that only it has are lost\n" +
			"to the volume; it keeps its data as an old copy. For a planned switchover, use `cluster volume move`.\n\n" +
			"If the primary was lost during a rebuild, only the retired replica may be complete. To promote it,\n" +
			"stop the volume's jobs, run `cluster volume delete -force VOLUME`, find its ID in `cluster volume list`,\n" +
			"and run `cluster volume adopt -node NODE ID` first.",
		Example: "cluster volume promote -node db2 postgres",
		Flags: replicaCommandFlags(&cli.StringFlag{Name: "node", Usage: "`NODE` with the replica to keep, a name or ID prefix"},
			&cli.BoolFlag{Name: "yes", Usage: "do not ask for confirmation"}),
		Run: promoteReplica,
	})
}

func promoteReplica(c *cli.Context) error {
	if c.String("node") == "" {
		return errors.New("promote volume: -node NODE is required: `cluster volume status VOLUME` lists the replicas")
	}
	client, v, node, err := findReplicated(c)
	if err != nil {
		return err
	}
	name, replica := resolve.NodeName(c, client, node), v.Replication.On(node)
	if v.Replication.IsRetiredOn(node) {
		return fmt.Errorf("promote volume %q: the replica on node %s is retired, and must be adopted first: see `cluster volume promote -h`", v.Name, name)
	}
	if replica == nil {
		return fmt.Errorf("promote volume %q: node %s has no replica: they are on %s", v.Name, name, replicaNodes(c, client, v.Replication))
	}
	if err := confirmPromotion(c, name, replica); err != nil {
		return fmt.Errorf("promote volume %q: %w", v.Name, err)
	}
	resp, err := client.PromoteVolume(c.Ctx(), v.ID, node)
	if err != nil {
		return err
	}
	specfile.PrintWarnings(c, resp.Warnings)
	if v, err = followReplicas(c, client, resp.Volume, volumestatus.Provisioned); err != nil {
		return err
	}
	return printOutcome(c, v, "Volume %q continues with the replica on node %s", v.Name, name)
}

func confirmPromotion(c *cli.Context, node string, replica *cluster.Replica) error {
	risk := fmt.Sprintf("the replica on node %s may lack the latest writes", node)
	if replica.State == cluster.ReplicaExcluded || replica.State == cluster.ReplicaJoining {
		risk = fmt.Sprintf("the replica on node %s has not been current since %s, and later writes are lost", node, c.Out.Timestamp(replica.Since))
	}
	c.Out.Warn("%s", risk)
	return confirm(c, "Abandon the other replica, and continue with this one?")
}

func volumeRebuild(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "rebuild", Short: "replace the secondary replica of a volume", Args: "VOLUME", MinArgs: 1, MaxArgs: 1,
		Long: "A new replica is copied from the primary while the tasks keep running, and the old one is deleted.\n" +
			"The volume cannot fail over meanwhile. Interrupting the command does not stop the rebuild.",
		Example: "cluster volume rebuild postgres\ncluster volume rebuild -node db3 postgres",
		Flags:   replicaCommandFlags(&cli.StringFlag{Name: "node", Usage: "put the new replica on `NODE` (default: any eligible node)"}),
		Run:     rebuildReplica,
	})
}

func rebuildReplica(c *cli.Context) error {
	client, before, node, err := findReplicated(c)
	if err != nil {
		return err
	}
	resp, err := client.RebuildVolume(c.Ctx(), before.ID, node)
	if err != nil {
		return err
	}
	specfile.PrintWarnings(c, resp.Warnings)
	replaced := func(r *cluster.Replication) bool { return r.Revision > before.Replication.Revision }
	v, err := followReplicas(c, client, resp.Volume, func(v *cluster.Volume) bool {
		return v.Replication.Replacement == nil && (v.Replication.Redundant() || !replaced(v.Replication))
	})
	if err != nil {
		return err
	}
	if v.Replication == nil || !replaced(v.Replication) && !c.Bool("detach") {
		return fmt.Errorf("rebuild volume %q: the rebuild was canceled: `cluster volume status %s` shows the replicas", v.Name, v.ID.Short())
	}
	return printOutcome(c, v, "Volume %q is replicated on %s", v.Name, replicaNodes(c, client, v.Replication))
}

func volumeCompare(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "compare", Short: "check that the replicas of a volume are identical", Args: "VOLUME", MinArgs: 1, MaxArgs: 1,
		Long: "Both nodes read their whole replica while the tasks keep running. The exit status is 1 if the\n" +
			"replicas differ. They are also compared on a schedule.",
		Example: "cluster volume compare postgres", Flags: replicaCommandFlags(), Run: compareReplicas,
	})
}

func compareReplicas(c *cli.Context) error {
	client, v, _, err := findReplicated(c)
	if err != nil {
		return err
	}
	resp, err := client.CompareVolume(c.Ctx(), v.ID)
	if err != nil {
		return err
	}
	var result *cluster.ReplicaStatus
	v, err = followReplicas(c, client, resp.Volume, func(v *cluster.Volume) bool {
		if i := slices.IndexFunc(v.Replication.Replicas, func(replica cluster.Replica) bool {
			return replica.Status.CompareRequest >= resp.Volume.Replication.CompareRequest
		}); i >= 0 {
			result = &v.Replication.Replicas[i].Status
		}
		return result != nil || !v.Replication.Redundant()
	})
	switch {
	case err != nil:
		return err
	case c.Bool("detach") || result != nil && result.MismatchBytes == 0:
		return printOutcome(c, v, "The replicas of volume %q are identical", v.Name)
	case result == nil:
		return fmt.Errorf("compare volume %q: it no longer has two current replicas: `cluster volume status %s` shows them", v.Name, v.ID.Short())
	case c.WantsStructured():
		err = c.PrintStructured(v)
	}
	return errors.Join(err, fmt.Errorf("compare volume %q: %s differ: check both disks and the application's data; "+
		"`cluster volume rebuild %s` keeps the primary's version", v.Name, termfmt.Bytes(result.MismatchBytes), v.ID.Short()))
}
