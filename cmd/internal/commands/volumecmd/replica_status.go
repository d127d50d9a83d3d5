// This file shows the replicas of a volume, and follows their progress.

package volumecmd

import (
	"cmp"
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
)

// stateLabel is the State column of the volume list.
func stateLabel(v api.VolumeStub) string {
	if v.Replication == nil || v.State == cluster.VolumeUnavailable {
		return string(v.State)
	}
	summary, _ := volumestatus.Summary(v.Replication)
	return fmt.Sprintf("%s (%s)", v.State, summary)
}

func replicationPairs(c *cli.Context, v *api.VolumeView) []cli.Pair {
	summary, _ := volumestatus.Summary(v.Replication)
	capacity, compared := volumestatus.Capacity(v.Volume), "never"
	if v.NodeLost {
		summary = "no current replica is available"
	} else if usage := volumestatus.Usage(v.Replication); usage != "" {
		capacity += " (" + usage + ")"
	}
	if last := volumestatus.LastComparison(v.Replication); last.MismatchBytes > 0 {
		compared = c.Out.Timestamp(last.VerifiedAt) + ": " + termfmt.Bytes(last.MismatchBytes) + " differ"
	} else if last.VerifiedAt > 0 {
		compared = c.Out.Timestamp(last.VerifiedAt) + ": identical"
	}
	pairs := []cli.Pair{{Key: "Capacity", Value: capacity}, {Key: "Replication", Value: summary}, {Key: "Last Compared", Value: compared}}
	spec := cmp.Or(v.ReplicationSpec, new(cluster.ReplicationSpec))
	if spec.SpansDatacenters() {
		pairs = append(pairs, cli.Pair{Key: "Cross Datacenter", Value: "true"})
	}
	if spec.RebuildAfter > 0 {
		pairs = append(pairs, cli.Pair{Key: "Rebuild After", Value: termfmt.Duration(spec.RebuildAfter)})
	}
	return pairs
}

func showReplicas(c *cli.Context, client *api.Client, r *cluster.Replication) {
	table := [][]string{{"Node", "Role", "State", "Status", "Storage"}}
	var faults []string
	for _, row := range volumestatus.Rows(r, func(node cluster.ID) bool { return isNodeDown(c, client, node) }) {
		node := resolve.NodeName(c, client, row.NodeID)
		if table = append(table, []string{node, row.Role, row.State, row.Status, row.Storage}); row.Fault != "" {
			faults = append(faults, "Node "+node+": "+row.Fault)
		}
	}
	c.Out.Heading("Replicas")
	c.Out.Table(table)
	for _, fault := range faults {
		c.Out.Line("%s", fault)
	}
	if _, condition := volumestatus.Summary(r); condition == cluster.ConditionUnhealthy {
		c.Out.Line("If this lasts, `cluster problems` shows the cause and what to do.")
	}
}

// isNodeDown is false if the user may not read nodes.
func isNodeDown(c *cli.Context, client *api.Client, id cluster.ID) bool {
	node, _, err := client.Node(c.Ctx(), id, api.Query{})
	return cluster.CodeOf(err) == cluster.CodeNotFound || err == nil && !node.Alive()
}

// followReplicas waits until done reports true or the volume is local. It fails on a permanent fault.
func followReplicas(c *cli.Context, client *api.Client, response *cluster.Volume,
	done func(*cluster.Volume) bool) (*cluster.Volume, error) {
	return followVolume(c, client, response, func(v *cluster.Volume) (status transfer.OperationStatus, err error) {
		if v.Replication == nil || done(v) {
			return transfer.OperationStatus{Done: true}, nil
		}
		status.Continues = fmt.Sprintf("the operation continues in the background: "+
			"`cluster volume status %s` shows its progress", v.ID.Short())
		if summary, condition := volumestatus.Summary(v.Replication); condition == cluster.ConditionChanging {
			status.Phase = fmt.Sprintf("volume %q is %s", v.Name, summary)
		}
		if v != response { // the response to the request may have faults that it has remedied
			status.Warnings, err = replicaObstacles(c, client, v)
		}
		return status, err
	})
}

// replicaObstacles returns what delays the volume's replicas, and an error for a permanent fault.
func replicaObstacles(c *cli.Context, client *api.Client, v *cluster.Volume) (warnings []string, _ error) {
	for _, replica := range v.Replication.Replicas {
		if v.Replication.Replacement != nil && replica.NodeID != v.Replication.Primary {
			continue // it is about to be replaced
		}
		fault := replica.Status.Fault
		if isNodeDown(c, client, replica.NodeID) {
			fault = "it is down"
		} else if replica.Status.Permanent && v.Replication.Conversion == "" { // the leader cancels a conversion
			node := resolve.NodeName(c, client, replica.NodeID)
			return warnings, fmt.Errorf("volume %q cannot proceed on node %s: %s", v.Name, node, fault)
		}
		if fault != "" {
			warnings = append(warnings, "waiting for node "+resolve.NodeName(c, client, replica.NodeID)+": "+fault)
		}
	}
	return warnings, nil
}

// printOutcome prints the volume after followVolume.
func printOutcome(c *cli.Context, v *cluster.Volume, format string, args ...any) error {
	switch {
	case c.WantsStructured():
		return c.PrintStructured(v)
	case c.Bool("detach"):
		c.Out.Line("The request for volume %q is accepted: `cluster volume status %s` shows its progress", v.Name, v.ID.Short())
	default:
		c.Out.Line(format, args...)
	}
	return nil
}
