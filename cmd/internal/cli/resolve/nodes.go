// This file lists the members of a cluster, and looks up the names of nodes.

package resolve

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// ClusterNode is a server, a client or both.
type ClusterNode struct {
	ID      cluster.ID
	Name    string
	Version string // "" if unknown
	Down    bool
}

// ClusterNodes merges the three lists of members, and sorts the result by name. Each list lacks
// some: servers that run no tasks are not registered, and a node that is down may have been purged.
func ClusterNodes(view *api.ClusterView, members []api.Trusted, registered []api.NodeListStub) []ClusterNode {
	byID := map[cluster.ID]ClusterNode{}
	for _, m := range members {
		byID[m.ID] = ClusterNode{ID: m.ID, Name: m.Name}
	}
	for _, n := range registered {
		if _, isMember := byID[n.ID]; isMember || n.Status != cluster.NodeStatusDown || len(members) == 0 { // otherwise it left or was removed
			byID[n.ID] = ClusterNode{ID: n.ID, Name: n.Name, Version: n.Version, Down: n.Status == cluster.NodeStatusDown}
		}
	}
	for _, s := range view.Servers {
		if n, known := byID[s.ID]; known || s.Status != "left" {
			byID[s.ID] = ClusterNode{ID: s.ID, Name: cmp.Or(s.Name, n.Name), Version: cmp.Or(s.Version, n.Version), Down: s.Status != "alive" && s.Copy == nil}
		}
	}
	for id, n := range byID {
		n.Name = cmp.Or(n.Name, id.Short())
		byID[id] = n
	}
	return lists.Sorted(maps.Values(byID), func(a, b ClusterNode) int { return cmp.Or(strings.Compare(a.Name, b.Name), a.ID.Compare(b.ID)) })
}

// NodeOrServer is like [NodeID], but also finds a server that has no client.
func NodeOrServer(c *cli.Context, client *api.Client, input string) (ClusterNode, error) {
	registered, _, err := client.Nodes(c.Ctx(), api.Query{})
	if err != nil {
		return ClusterNode{}, err
	}
	view, err := client.ClusterView(c.Ctx())
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		view, err = &api.ClusterView{}, nil
	}
	if err != nil {
		return ClusterNode{}, err
	}
	nodes := ClusterNodes(view, nil, registered)
	found, names := make([]PrefixMatch, len(nodes)), make([]string, len(nodes))
	for i, n := range nodes {
		found[i], names[i] = PrefixMatch{n.ID.String(), []string{n.ID.String(), n.Name}}, n.Name
	}
	id, err := MatchNameOrPrefix(c.Out, "node", input, []string{"ID", "Name"}, found, names)
	if err != nil {
		return ClusterNode{}, err
	}
	return nodes[slices.IndexFunc(nodes, func(n ClusterNode) bool { return n.ID.String() == id })], nil
}

// SelfNodeID returns the node ID of the agent that the command connects to.
func SelfNodeID(c *cli.Context, client *api.Client) (cluster.ID, error) {
	self, err := client.AgentSelf(c.Ctx())
	if err != nil {
		return cluster.ID{}, err
	}
	id, err := cluster.ParseID(self.Stats["client"]["node_id"])
	if err != nil || id.IsZero() {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "find node of agent %s: the agent is not a client: omit -self", c.Address())
	}
	return id, nil
}

// NodeName returns a node's name, or its short ID if the name is unavailable.
func NodeName(c *cli.Context, client *api.Client, id cluster.ID) string {
	if n, _, err := client.Node(c.Ctx(), id, api.Query{}); err == nil && n.Name != "" {
		return n.Name
	}
	return id.Short()
}

// NodeNames returns a lookup function for node names. It falls back to short IDs if the caller may
// not list nodes.
func NodeNames(c *cli.Context, client *api.Client) (func(cluster.ID) string, error) {
	nodes, _, err := client.Nodes(c.Ctx(), api.Query{})
	if err != nil && cluster.CodeOf(err) != cluster.CodeForbidden {
		return nil, err
	}
	names := map[cluster.ID]string{}
	for _, n := range nodes {
		names[n.ID] = n.Name
	}
	return func(id cluster.ID) string { return cmp.Or(names[id], id.Short()) }, nil
}
