// This file refuses a job with a node port that another alias has.

package web

import (
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// checkNodePorts rejects a job with a node port that an alias with another namespace or name has. If two
// jobs get the same port all the same, as by an automatic revert, the nodes give it to the older job.
func checkNodePorts(sn *state.Snapshot, job *cluster.Job) error {
	wanted := job.NodePorts()
	if len(wanted) == 0 {
		return nil
	}
	for other := range sn.Jobs(cluster.AllNamespaces, "") {
		if other.Namespace == job.Namespace && (other.ID == job.ID || other.ParentID == job.ID) {
			continue
		}
		taken := other.NodePorts()
		for _, port := range slices.SortedFunc(maps.Keys(taken), cluster.TransportPort.Compare) {
			if alias, found := wanted[port]; found && (other.Namespace != job.Namespace || alias != taken[port]) {
				return cluster.Errorf(cluster.CodeRejected, "node port %s of alias %q already belongs to alias %q of job %q in namespace %q: choose another port, or stop that job",
					port, alias, taken[port], other.ID, other.Namespace)
			}
		}
	}
	return nil
}
