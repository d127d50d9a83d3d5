// This file turns the faults that `cluster doctor` and `cluster ingress status` also find into problems.

package problems

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/hosthealth"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// hostProblems describes the faults of a single host. A title's argument is the node's name.
var hostProblems = map[cluster.NodeFaultKind]api.Problem{
	cluster.FaultIngress: {Code: api.ProblemIngressUnavailable, Title: "The ingress on node %s cannot accept connections",
		Remedy: "Fix the cause, such as another process on the port. The ingress then recovers by itself", Command: "cluster ingress status"},
	cluster.FaultIngressFirewall: {Code: api.ProblemIngressUnavailable, Title: "A firewall blocks the ingress on node %s",
		Remedy: "Open the ports, or disable the entry points that you do not use", Command: "cluster ingress status"},
	cluster.FaultVirtualIP: {Code: api.ProblemVirtualIP, Title: "Node %s cannot take over the virtual IP",
		Remedy: "Fix the cause, or change the address with `cluster ingress enable -virtual-ip`, or in a node's own ingress block", Command: "cluster ingress status"},
	cluster.FaultTunnel: {Code: api.ProblemTunnelDown, Title: "The WireGuard tunnel of node %s cannot be set up",
		Remedy: "Fix the cause, and test the network again", Command: "cluster doctor network"},
	cluster.FaultNodePort: {Code: api.ProblemNodePort, Title: "Node %s does not accept all node ports",
		Remedy: "Free the port on the node, or change node_ports in the job. The node then opens it by itself"},
	cluster.FaultStandbyImage: {Code: api.ProblemStandbyImage, Title: "Node %s cannot fetch a standby image, so a failover may need the registry",
		Remedy: "Fix the cause, which the agent's log has in full; the node keeps retrying. Or store the image with `cluster image push`"},
	cluster.FaultResolver: {Code: api.ProblemResolverFailing, Title: "Tasks on node %s cannot resolve external names",
		Remedy: "Correct the host's /etc/resolv.conf, or allow UDP port 53 to its resolvers"},
	cluster.FaultClock: {Code: api.ProblemClockSkew, Title: "The clock of node %s differs from the servers' clocks",
		Remedy: hosthealth.RemedyClock},
	cluster.FaultClockBehind: {Code: api.ProblemClockSkew, Title: "The clock of node %s has gone back in time",
		Remedy: hosthealth.RemedyClock + ". If the clock is right, delete clock.json in the node's data directory"},
	cluster.FaultNodeCertificate: {Code: api.ProblemCertificateExpiring, Title: "The node certificate of %s is not being renewed",
		Remedy: hosthealth.RemedyNodeCertificate},
	cluster.FaultAPICertificate: {Code: api.ProblemCertificateExpiring, Title: "The API certificate of node %s is expiring",
		Remedy: hosthealth.RemedyAPICertificate},
	cluster.FaultVolumes: {Code: api.ProblemVolumeUnavailable, Title: "Node %s cannot use a volume",
		Remedy: "Repair or mount its disk. A restore is possible 15 minutes after all servers are upgraded"},
	cluster.FaultSlowDisk: {Code: api.ProblemDiskSlow, Title: "The disk of server %s is slow",
		Remedy: hosthealth.RemedySlowDisk},
}

// pathProblems describes the faults between two hosts. A title's argument names the nodes.
var pathProblems = map[cluster.NodeFaultKind]api.Problem{
	cluster.FaultTunnel: {Code: api.ProblemTunnelDown, Title: "The WireGuard tunnel between %s carries no traffic",
		Remedy: "Allow the UDP port between all nodes, in the hosts' firewalls and the cloud provider's", Command: "cluster doctor network"},
	cluster.FaultRPC: {Code: api.ProblemNodeUnreachable, Title: "RPC connections between %s fail",
		Remedy: "Allow the TCP port between all nodes, and check that each advertises a reachable address", Command: "cluster doctor"},
}

// reportedFault is a fault with the node that reports it.
type reportedFault struct {
	node cluster.ID
	cluster.NodeFault
}

// isUp reports whether a member takes part in the cluster.
func (f *finder) isUp(id cluster.ID) bool {
	m, known := f.Members[id]
	return known && !hasLeft(m) && f.downProblem(id) == "" && (m.State == cluster.MemberAlive || f.Snapshot.Node(id) != nil)
}

// findFailedHostChecks keeps the faults of a node that is down, or they would seem to be resolved.
// Paths to such a node are expected to fail.
func (f *finder) findFailedHostChecks() {
	paths, unheld := map[cluster.NodeFaultKind][]reportedFault{}, map[string][]reportedFault{}
	for _, id := range lists.Sorted(maps.Keys(f.Members), cluster.ID.Compare) {
		m := f.Members[id]
		if !f.isUp(id) && f.downProblem(id) == "" {
			continue
		}
		if m.Unreached && f.isUp(id) {
			f.addUnreachableNode(id, m.RPC)
		}
		for _, fault := range m.Faults {
			switch r := (reportedFault{id, fault}); {
			case !fault.Peer.IsZero():
				if f.isUp(id) && f.isUp(fault.Peer) && !(fault.Kind == cluster.FaultRPC && f.Members[fault.Peer].Unreached) {
					paths[fault.Kind] = append(paths[fault.Kind], r)
				}
			case fault.Kind == cluster.FaultVirtualIP && fault.Critical:
				unheld[m.Ingress.String()] = append(unheld[m.Ingress.String()], r)
			default:
				f.addHostProblem(r)
			}
		}
	}
	for kind, p := range pathProblems {
		f.addPathProblems(p, paths[kind])
	}
	for address, faults := range unheld {
		f.addUnheldVirtualIP(address, faults)
	}
}

func (f *finder) addUnreachableNode(id cluster.ID, address string) {
	p := pathProblems[cluster.FaultRPC]
	p.Severity, p.Object, p.NodeID = api.SeverityCritical, f.nodeName(id), id
	p.Title, p.Detail = "No other node can connect to node "+p.Object, "it advertises "+address+"; replication, logs and exec fail there"
	f.add(id.String()+"/inbound", p)
}

func (f *finder) addHostProblem(r reportedFault) {
	p, known := hostProblems[r.Kind]
	if !known || r.Kind == cluster.FaultVolumes && f.Snapshot.HasTypedFields() { // then the state has the failures
		return
	}
	p.Severity, p.Object, p.NodeID, p.Since = severity(r.Critical), f.nodeName(r.node), r.node, fromSeconds(r.Since)
	if f.hasFault(r.node, cluster.FaultClockBehind) || f.hasFault(r.node, cluster.FaultClock) { // that clock has dated the fault
		p.Since = time.Time{}
	}
	p.Title, p.Detail = fmt.Sprintf(p.Title, p.Object), r.Text
	if r.Kind == cluster.FaultTunnel || r.Kind == cluster.FaultIngress { // their processes need the data directory
		p.CausedBy = diskProblem(f.Snapshot.Node(r.node))
	}
	f.add(r.node.String()+"/"+string(r.Kind), f.withHostCommand(p, r))
}

// withHostCommand replaces the remedy with the first command that a node has suggested.
func (f *finder) withHostCommand(p api.Problem, faults ...reportedFault) api.Problem {
	if i := slices.IndexFunc(faults, func(r reportedFault) bool { return r.Command != "" }); i >= 0 {
		p.Remedy = fmt.Sprintf("Run `%s` on node %s, and check again", faults[i].Command, f.nodeName(faults[i].node))
	}
	return p
}

// addUnheldVirtualIP adds one problem for all nodes that share the address.
func (f *finder) addUnheldVirtualIP(address string, faults []reportedFault) {
	for id, m := range f.Members {
		if m.HoldsVirtualIP && m.Ingress.String() == address && f.isUp(id) {
			return // the reports are outdated
		}
	}
	p := hostProblems[cluster.FaultVirtualIP]
	p.Severity, p.Object, p.NodeID, p.Title = api.SeverityCritical, address, faults[0].node, "No node holds the virtual IP "+address
	f.add(address, withReports(p, faults, func(r reportedFault) string { return "node " + f.nodeName(r.node) }))
}

// addPathProblems adds one problem for each node that is to blame. The direction of a path does not
// count, so that the problem keeps its ID when the other end reports it too.
func (f *finder) addPathProblems(template api.Problem, faults []reportedFault) {
	ends := func(r reportedFault) (cluster.ID, cluster.ID) {
		if r.node.Compare(r.Peer) < 0 {
			return r.node, r.Peer
		}
		return r.Peer, r.node
	}
	for id, own := range hosthealth.BlameNodes(faults, ends) {
		others := map[cluster.ID]bool{}
		for _, r := range own {
			others[r.node], others[r.Peer] = true, true
		}
		delete(others, id)
		p := template
		p.Severity, p.Object, p.NodeID = api.SeverityCritical, f.nodeName(id), id
		p.CausedBy = diskProblem(f.Snapshot.Node(id))
		between := fmt.Sprintf("node %s and %d other nodes", p.Object, len(others))
		if a, b := f.nodeName(own[0].node), f.nodeName(own[0].Peer); len(others) == 1 {
			between = "nodes " + min(a, b) + " and " + max(a, b)
			p.CausedBy = cmp.Or(diskProblem(f.Snapshot.Node(own[0].node)), diskProblem(f.Snapshot.Node(own[0].Peer)))
		}
		p.Title = fmt.Sprintf(p.Title, between)
		p = withReports(p, own, func(r reportedFault) string { return "from " + f.nodeName(r.node) + " to " + f.nodeName(r.Peer) })
		f.add(id.String(), f.withHostCommand(p, own...))
	}
}

// withReports sets the detail to the first few faults, and the start to that of the oldest.
func withReports(p api.Problem, faults []reportedFault, label func(reportedFault) string) api.Problem {
	const maxReports = 3
	var lines []string
	for _, r := range faults[:min(len(faults), maxReports)] {
		lines = append(lines, label(r)+": "+r.Text)
	}
	oldest := slices.MinFunc(faults, func(a, b reportedFault) int { return cmp.Compare(a.Since, b.Since) })
	p.Detail, p.Since = strings.Join(lines, "; "), fromSeconds(oldest.Since)
	return p
}
