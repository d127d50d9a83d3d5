// This file shows the replicas of a volume, and follows their progress.

package volumecmd

import (
	"cmp"
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/storage/replicastatus"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// stateLabel is the State column of the volume list.
func stateLabel(v api.VolumeStub) string {
	if v.Replication == nil || v.State == cluster.VolumeUnavailable {
		return string(v.State)
	}
	summary, _ := replicastatus.Summary(v.Replication)
	return fmt.Sprintf("%s (%s)", v.State, summary)
}

func replicationPairs(c *cli.Context, v *api.VolumeView) []cli.Pair {
	summary, _ := replicastatus.Summary(v.Replication)
	capacity, compared := replicastatus.Capacity(v.Volume), "never"
	if v.NodeLost {
		summary = "no current replica is available"
	} else if usage := replicastatus.Usage(v.Replication); usage != "" {
		capacity += " (" + usage + ")"
	}
	if last := replicastatus.LastComparison(v.Replication); last.MismatchBytes > 0 {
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
	for _, row := range replicastatus.Rows(r, func(node cluster.ID) bool { return isNodeDown(c, client, node) }) {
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
	if _, condition := replicastatus.Summary(r); condition == cluster.ConditionUnhealthy {
		c.Out.Line("If this lasts, `cluster problems` shows the cause and what to do.")
	}
}

// isNodeDown is false if the user may not read nodes.
func isNodeDown(c *cli.Context, client *api.Client, id cluster.ID) bool {
	node, _, err := client.Node(c.Ctx(), id, api.Query{})
	return cluster.CodeOf(err) == cluster.CodeNotFound || err == nil && !node.Alive()
}

// followReplicas waits until done reports true or the volume is local, unless -detach is set. It prints
// the progress and what delays it, and fails on a permanent fault.
func followReplicas(c *cli.Context, client *api.Client, v *cluster.Volume, done func(*cluster.Volume) bool) (*cluster.Volume, error) {
	lastSummary, warned := "", map[string]bool{}
	for first := true; v.Replication != nil && !done(v) && !c.Bool("detach"); first = false {
		if summary, condition := replicastatus.Summary(v.Replication); summary != lastSummary &&
			condition == cluster.ConditionChanging && !c.WantsStructured() {
			c.Out.Line("%s: volume %q is %s", c.Out.Clock(), v.Name, summary)
			lastSummary = summary
		}
		if !first { // the response to the request may have faults that it has remedied
			if err := reportObstacles(c, client, v, warned); err != nil {
				return nil, err
			}
			timeutil.Sleep(c.Ctx(), movePollInterval)
		}
		now, err := rereadVolume(c, client, v.ID)
		if err != nil {
			if cluster.CodeOf(err) != cluster.CodeNotFound {
				c.Out.Warn("the operation continues in the background: `cluster volume status %s` shows its progress", v.ID.Short())
			}
			return nil, err
		}
		v = now
	}
	return v, nil
}

// rereadVolume reads a volume, and outlasts an election.
func rereadVolume(c *cli.Context, client *api.Client, id cluster.ID) (*cluster.Volume, error) {
	return cli.RetryUnavailable(c.Ctx(), func() (*cluster.Volume, error) {
		view, _, err := client.Volume(c.Ctx(), id, api.Query{})
		if err != nil {
			return nil, err
		}
		return view.Volume, nil
	})
}

func reportObstacles(c *cli.Context, client *api.Client, v *cluster.Volume, warned map[string]bool) error {
	for _, replica := range v.Replication.Replicas {
		if v.Replication.Replacement != nil && replica.NodeID != v.Replication.Primary {
			continue // it is about to be replaced
		}
		fault := replica.Status.Fault
		if isNodeDown(c, client, replica.NodeID) {
			fault = "it is down"
		} else if replica.Status.Permanent && v.Replication.Conversion == "" { // the leader cancels a conversion
			return fmt.Errorf("volume %q cannot proceed on node %s: %s", v.Name, resolve.NodeName(c, client, replica.NodeID), fault)
		}
		if key := replica.NodeID.String() + fault; fault != "" && !warned[key] {
			warned[key] = true
			c.Out.Warn("waiting for node %s: %s", resolve.NodeName(c, client, replica.NodeID), fault)
		}
	}
	return nil
}

// printOutcome prints the volume after followReplicas.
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
