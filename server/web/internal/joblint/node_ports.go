// This file implements the warnings about node ports that some nodes cannot accept.

package joblint

import (
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// UnavailableNodePorts warns once for each node port that a node is known to use otherwise.
func UnavailableNodePorts(sn *state.Snapshot, job *cluster.Job) (found cluster.Problems) {
	aliases := job.NodePorts()
	for _, port := range slices.SortedFunc(maps.Keys(aliases), cluster.TransportPort.Compare) {
		var reasons []string
		for node := range sn.Nodes() {
			if user := nodePortUser(sn, job, node, port); user != "" {
				reasons = append(reasons, fmt.Sprintf("node %s, where it is taken by %s", node.Name, user))
			}
		}
		if len(reasons) == 0 {
			continue
		}
		where := slices.Min(reasons)
		if len(reasons) > 1 {
			where += fmt.Sprintf(", nor on %d more", len(reasons)-1)
		}
		found = append(found, cluster.Problem{Text: fmt.Sprintf("node port %s of alias %q will not work on %s; choose another port, or connect to other nodes", port, aliases[port], where)})
	}
	return found
}

// nodePortUser names what has the port on a live node, or returns "".
func nodePortUser(sn *state.Snapshot, job *cluster.Job, node *cluster.Node, port cluster.TransportPort) string {
	if !node.Alive() || node.Attributes[cluster.AttributeNetworks] == "" {
		return ""
	}
	if user := node.NodePortUser(port); user != "" {
		return user
	}
	for a := range sn.AllocsByNode(node.ID) {
		switch {
		case a.Terminal() || !a.UsesHostPort(port):
		case a.Namespace() != job.Namespace:
			return "a job in another namespace"
		case a.JobID() != job.ID: // the update may free the job's own port
			return fmt.Sprintf("job %q", a.JobID())
		}
	}
	return ""
}
