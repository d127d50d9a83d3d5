// This file shows the share, the claims and the failures of a shared volume.

package volumecmd

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
)

// placeOf returns a phrase such as "on node db1" or "in nfs://nas/export/default-db-8d3c1f7a".
func placeOf(c *cli.Context, client *api.Client, v *cluster.Volume) string {
	if v.Share != nil {
		return "in " + volumestatus.Location(v)
	}
	return "on node " + resolve.NodeName(c, client, v.Holder())
}

// storagePairs describes where the volume's data is.
func storagePairs(c *cli.Context, client *api.Client, v *cluster.Volume) []cli.Pair {
	class, node := cli.Pair{Key: "Class", Value: v.StorageClass()}, resolve.NodeName(c, client, v.NodeID)
	if v.Share == nil {
		return []cli.Pair{class, {Key: "Node", Value: node}, {Key: "Path", Value: v.HostPath}}
	}
	pairs := []cli.Pair{class, {Key: "Share", Value: v.Share.String()}}
	if v.Sharing.Directory != "" {
		pairs = append(pairs, cli.Pair{Key: "Directory", Value: v.Sharing.Directory})
	}
	if len(v.Share.Options) > 0 {
		pairs = append(pairs, cli.Pair{Key: "Mount Options", Value: strings.Join(v.Share.Options, ",")})
	}
	return append(pairs, cli.Pair{Key: "Failover", Value: string(v.Failover)}, cli.Pair{Key: "Backup Node", Value: node})
}

func classMovePair(c *cli.Context, client *api.Client, v *cluster.Volume) cli.Pair {
	text := volumestatus.Move(v.ClassMove)
	if v.ClassMove.Active() {
		if p, err := client.VolumeProgress(c.Ctx(), v.ID); err == nil {
			text += ", " + termfmt.Bytes(p.Bytes) + " so far"
		}
	}
	if v.ClassMove.Fault != "" {
		text += "; retrying after error: " + v.ClassMove.Fault
	}
	return cli.Pair{Key: "Move", Value: text}
}

// showSharing prints the claims of a shared volume, and the nodes that cannot reach it.
func showSharing(c *cli.Context, client *api.Client, v *cluster.Volume) {
	c.Out.Heading("Claims")
	rows, stuck := [][]string{{"Node", "Node Status", "Mode", "Since", "Expires"}}, []cluster.ShareClaim{}
	for _, claim := range v.Sharing.Claims {
		status := ""
		if node, _, err := client.Node(c.Ctx(), claim.NodeID, api.Query{}); err == nil {
			status = string(node.Status)
		} else if cluster.CodeOf(err) == cluster.CodeNotFound {
			status = "removed"
		}
		rows = append(rows, []string{claim.NodeName, status, string(claim.Mode), c.Out.Ago(claim.Since), volumestatus.Expiry(v, claim)})
		if _, expires := v.ReleaseAfter(claim); !expires && isNodeDown(c, client, claim.NodeID) {
			stuck = append(stuck, claim)
		}
	}
	if len(rows) == 1 {
		c.Out.Line("No node writes to it")
	} else {
		c.Out.Table(rows)
	}
	for _, claim := range stuck {
		c.Out.Line("\nNode %s is unreachable, and may still write to the volume. Bring it back, or make sure that it is off and run:\n  %s",
			claim.NodeName, v.ReleaseCommand(claim))
	}
	rows = [][]string{{"Node", "Since", "Error"}}
	for _, node := range volumestatus.FailingNodes(c.Ctx(), client) {
		if failure := v.ShareFailure(node); failure != nil {
			rows = append(rows, []string{node.Name, c.Out.Ago(failure.Since * 1e9), failure.Cause})
		}
	}
	if len(rows) > 1 {
		c.Out.Heading("Nodes That Cannot Reach the Share")
		c.Out.Table(rows)
	}
	if v.Sharing.Incomplete {
		c.Out.Line("\nA restore has not finished, so no task can use the volume: run `cluster volume restore` again.")
	}
}

// listedNodes is the Node column of the volume list. A shared volume has the nodes with a claim there.
func listedNodes(v api.VolumeStub, nodeName func(cluster.ID) string) string {
	if v.Sharing == nil {
		return nodeName(v.NodeID)
	}
	return volumestatus.Holders(v.Sharing)
}

// listedClass is the Class column of the volume list. A registered share has its location there.
func listedClass(v api.VolumeStub) string {
	if v.Share != nil {
		return cmp.Or(v.Class, v.Share.String())
	}
	return v.StorageClass()
}

// listedState is the State column of the volume list. failing is the result of volumestatus.FailingNodes.
func listedState(v api.VolumeStub, failing []*cluster.Node) string {
	var notes []string
	if v.ClassMove.Active() {
		notes = append(notes, "moving to "+v.ClassMove.Class)
	}
	if nodes := volumestatus.Unreachable(v.ID, failing); nodes != "" {
		notes = append(notes, "unreachable from "+nodes)
	}
	if len(notes) == 0 {
		return stateLabel(v)
	}
	return stateLabel(v) + " (" + strings.Join(notes, "; ") + ")"
}

// noteSeveralWriters warns of databases, if a shared volume allows several writers.
func noteSeveralWriters(c *cli.Context, v *cluster.Volume) {
	if v.Share != nil && !v.Share.ReadOnly() && slices.ContainsFunc(v.RequestedCapabilities, func(c cluster.VolumeCapability) bool {
		return strings.HasSuffix(c.AccessMode, "-multi-writer")
	}) {
		c.Out.Line("Note: the volume allows several writers. SQLite and other databases need a single writer: give them a volume with -access single-node-writer")
	}
}
