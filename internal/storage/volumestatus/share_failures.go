// This file finds the nodes that cannot reach a share.

package volumestatus

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// maxFailingNodes limits the requests of FailingNodes.
const maxFailingNodes = 32

// FailingNodes returns up to 32 live nodes that report a failed volume, by name. It omits those that
// the caller cannot read.
func FailingNodes(ctx context.Context, client *api.Client) (nodes []*cluster.Node) {
	stubs, _, _ := client.Nodes(ctx, api.Query{Stale: true, Filter: `VolumeFailures is not empty and Status == "ready"`})
	lists.Sort(stubs, func(a, b api.NodeListStub) int { return strings.Compare(a.Name, b.Name) })
	for _, stub := range stubs[:min(len(stubs), maxFailingNodes)] {
		if node, _, err := client.Node(ctx, stub.ID, api.Query{Stale: true}); err == nil {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// Unreachable names those of the nodes that cannot reach the volume's share, or returns "".
func Unreachable(volume cluster.ID, nodes []*cluster.Node) string {
	var names []string
	for _, n := range nodes {
		if (&cluster.Volume{ID: volume}).ShareFailure(n) != nil {
			names = append(names, n.Name)
		}
	}
	return shortList(names)
}

// Holders names the nodes with a claim, or returns "".
func Holders(s *cluster.Sharing) string {
	var names []string
	for _, claim := range s.Claims {
		names = append(names, claim.NodeName)
	}
	return shortList(names)
}

func shortList(names []string) string {
	const shown = 3
	if slices.Sort(names); len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}
