// This file admits and describes the node ports of a job.

package web

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// checkNodePorts rejects a job with a node port that an alias with another namespace or name has. If two
// jobs get the same port all the same, as by an automatic revert, the nodes give it to the older job.
func checkNodePorts(sn *state.Snapshot, job *cluster.Job) error {
	wanted := job.NodePorts()
	if len(wanted) == 0 {
		return nil
	}
	for other := range sn.NodePortJobs() {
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

// nodePorts returns the job's node ports, with the addresses of all nodes that support them. A nil or stopped
// job has none.
func nodePorts(sn *state.Snapshot, job *cluster.Job) (all []api.PlanPort) {
	if job == nil || len(job.NodePorts()) == 0 {
		return nil
	}
	nodes := map[cluster.ID]*cluster.Node{}
	for node := range sn.Nodes() {
		if node.Alive() && node.Attributes[cluster.AttributeNetworks] != "" {
			nodes[node.ID] = node
		}
	}
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		everywhere := withAddresses(api.PlanPort{TaskGroup: g.Name, HostNetwork: cluster.DefaultHostNetwork}, job, nodes)
		for _, a := range g.Aliases {
			for _, p := range a.Ports {
				for _, number := range p.NodePorts {
					port := everywhere
					port.Label, port.Value, port.To, port.Protocol = fmt.Sprintf("%s:%d/%s", a.Name, number, p.Protocol), number, cmp.Or(p.To, p.Port), p.Protocol
					all = append(all, port)
				}
			}
		}
	}
	return all
}
