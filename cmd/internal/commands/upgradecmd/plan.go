// This file selects the binaries and the node order for `cluster upgrade`.

package upgradecmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/binaries"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// upgradeTarget is a node to upgrade.
type upgradeTarget struct {
	ID     cluster.ID
	Name   string
	Server bool
	Leader bool
	app    *api.Binary
	build  binaries.File
}

// role returns "leader", "server" or "client".
func (u *upgradeTarget) role() string {
	switch {
	case u.Leader:
		return "leader"
	case u.Server:
		return "server"
	}
	return "client"
}

// orderTargets returns the live nodes in upgrade order, and the names of the unreachable ones.
// Servers come first, because older clients work with newer servers. The leader is the last server,
// so that leadership changes only once.
func orderTargets(view *api.ClusterView, nodes []api.NodeListStub) (alive []upgradeTarget, lost []string) {
	known := map[cluster.ID]bool{}
	for _, s := range view.Servers {
		known[s.ID] = true
		switch s.Status {
		case "alive":
			alive = append(alive, upgradeTarget{ID: s.ID, Name: s.Name, Server: true, Leader: s.ID == view.Leader})
		case "left":
		default:
			lost = append(lost, cmp.Or(s.Name, s.ID.Short()))
		}
	}
	for _, n := range nodes {
		switch {
		case known[n.ID]:
		case n.Status == cluster.NodeStatusReady:
			alive = append(alive, upgradeTarget{ID: n.ID, Name: n.Name})
		default:
			lost = append(lost, cmp.Or(n.Name, n.ID.Short()))
		}
	}
	rank := map[string]int{"server": 0, "leader": 1, "client": 2}
	lists.SortStable(alive, func(a, b upgradeTarget) int {
		return cmp.Or(cmp.Compare(rank[a.role()], rank[b.role()]), cmp.Compare(a.Name, b.Name), a.ID.Compare(b.ID))
	})
	slices.Sort(lost)
	return alive, lost
}

// assignBinaries picks a binary for each node and omits nodes that already run it. It reports the
// problems of all nodes before any is changed.
func assignBinaries(nodes []upgradeTarget, builds []binaries.File) (todo []upgradeTarget, err error) {
	var problems []error
	for _, n := range nodes {
		i := slices.IndexFunc(builds, func(b binaries.File) bool { return b.OS == n.app.OS && b.Arch == n.app.Arch })
		switch {
		case i < 0:
			problems = append(problems, fmt.Errorf("node %s needs a binary for %s/%s: build all architectures with `make release` and specify their directory", n.Name, n.app.OS, n.app.Arch))
		case n.app.SHA256 == builds[i].SHA256:
		case n.app.Refusal != "":
			problems = append(problems, fmt.Errorf("node %s cannot be upgraded remotely: %s", n.Name, n.app.Refusal))
		default:
			n.build = builds[i]
			todo = append(todo, n)
		}
	}
	return todo, errors.Join(problems...)
}

// hasCaughtUp reports whether the cluster has a leader and the server has reached index.
func hasCaughtUp(view *api.ClusterView, id cluster.ID, index uint64) bool {
	i := slices.IndexFunc(view.Servers, func(s api.ServerView) bool { return s.ID == id })
	return !view.Leader.IsZero() && i >= 0 && view.Servers[i].Copy != nil && view.Servers[i].Copy.LastIndex >= index
}

// newestIndex returns the highest Raft index of any server.
func newestIndex(view *api.ClusterView) (index uint64) {
	for _, s := range view.Servers {
		if s.Copy != nil {
			index = max(index, s.Copy.LastIndex)
		}
	}
	return index
}
