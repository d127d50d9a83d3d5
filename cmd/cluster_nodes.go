// This file lists all members of a cluster, including servers that run no tasks.

package cmd

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// clusterNode is a server, a client or both.
type clusterNode struct {
	ID      cluster.ID
	Name    string
	Version string // "" if unknown
	Down    bool
}

// clusterNodes merges the three lists of members, and sorts the result by name. Each list lacks
// some: servers that run no tasks are not registered, and nodes that are down are garbage collected.
func clusterNodes(view *api.ClusterView, members []api.Trusted, registered []api.NodeListStub) []clusterNode {
	byID := map[cluster.ID]clusterNode{}
	for _, m := range members {
		byID[m.ID] = clusterNode{ID: m.ID, Name: m.Name}
	}
	for _, n := range registered {
		if _, isMember := byID[n.ID]; isMember || n.Status != cluster.NodeStatusDown || len(members) == 0 { // otherwise it left or was removed
			byID[n.ID] = clusterNode{ID: n.ID, Name: n.Name, Version: n.Version, Down: n.Status == cluster.NodeStatusDown}
		}
	}
	for _, s := range view.Servers {
		if n, known := byID[s.ID]; known || s.Status != "left" {
			byID[s.ID] = clusterNode{ID: s.ID, Name: cmp.Or(s.Name, n.Name), Version: cmp.Or(s.Version, n.Version), Down: s.Status != "alive" && s.Copy == nil}
		}
	}
	for id, n := range byID {
		n.Name = cmp.Or(n.Name, id.Short())
		byID[id] = n
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b clusterNode) int { return cmp.Or(strings.Compare(a.Name, b.Name), a.ID.Compare(b.ID)) })
}
