// This file warns about duplicate node names.

package peers

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// maxDuplicatesListed limits the nodes that one warning lists.
const maxDuplicatesListed = 20

// Node names need not be unique. Node listings warn about duplicates, and commands reject an
// ambiguous name.

// namedNode is a node's ID and address in a warning.
type namedNode struct {
	id   cluster.ID
	addr string
}

// formatDuplicates returns a sorted list of warnings, one for each name with several nodes. The
// keys are lowercase, because DNS ignores case.
func formatDuplicates(all map[string][]namedNode) []string {
	var lines []string
	for name, nodes := range all {
		if len(nodes) < 2 || name == "" {
			continue
		}
		lists.Sort(nodes, func(a, b namedNode) int { return a.id.Compare(b.id) })
		var entries []string
		for _, n := range nodes[:min(len(nodes), maxDuplicatesListed)] {
			entries = append(entries, fmt.Sprintf("%s (%s)", n.id.Short(), n.addr))
		}
		if more := len(nodes) - maxDuplicatesListed; more > 0 {
			entries = append(entries, fmt.Sprintf("%d more", more))
		}
		lines = append(lines, fmt.Sprintf("%d nodes have the same name %s: %s. %s.node.%s resolves to all of them: give each a unique -name.",
			len(nodes), name, strings.Join(entries, ", "), name, dns.Zone))
	}
	slices.Sort(lines)
	return lines
}

// duplicateMemberNames returns the warnings for the nodes that gossip reports alive.
func duplicateMemberNames(members []cluster.Member) []string {
	all := map[string][]namedNode{}
	for i := range members {
		if m := &members[i]; m.State == cluster.MemberAlive && !m.Left {
			name := strings.ToLower(m.Name)
			all[name] = append(all[name], namedNode{m.Node, m.RPC})
		}
	}
	return formatDuplicates(all)
}

// FormatDuplicateNames returns one warning for each name that several of the nodes share, sorted.
// Nodes that are down are ignored.
func FormatDuplicateNames(list []api.NodeListStub) []string {
	all := map[string][]namedNode{}
	for i := range list {
		if n := &list[i]; n.Status != cluster.NodeStatusDown {
			name := strings.ToLower(n.Name)
			all[name] = append(all[name], namedNode{n.ID, n.Address})
		}
	}
	return formatDuplicates(all)
}
