package peers

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// maxDuplicatesListed is how many nodes of one name are listed.
const maxDuplicatesListed = 20

// A node's name is no identity: two nodes may have one. It is said wherever nodes are listed, and a command that takes
// a name refuses one that means several.

// namedNode is a node that bears a name, and where it is.
type namedNode struct {
	id   cluster.ID
	addr string
}

// formatDuplicates says, in a line for each name that several nodes bear, which these are and what to do. Names are compared as the DNS
// does. The lines are in the order of the names.
func formatDuplicates(all map[string][]namedNode) []string {
	var lines []string
	for name, nodes := range all {
		if len(nodes) < 2 || name == "" {
			continue
		}
		slices.SortFunc(nodes, func(a, b namedNode) int { return a.id.Compare(b.id) })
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

// duplicateMemberNames are those among the nodes that gossip has alive.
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

// FormatDuplicateNames says, in a line for each name that several of the nodes bear, which these are and what to do. Nodes that are down do
// not count. The lines are in the order of the names.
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
