// This file judges the probes between nodes: blocked ports and MTU.

package doctorchecks

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/hosthealth"
	"github.com/cluster/cluster/server/api"
)

// path is a probe from one node to another.
type path struct {
	from cluster.ID
	api.PortFacts
}

func (p path) ends() (from, to cluster.ID) { return p.from, p.Node }

// paths returns the probes that match, except those to nodes that are down.
func (in Input) paths(match func(api.PortFacts) bool) (all []path) {
	for _, n := range in.checked() {
		for _, probe := range n.Facts.Ports {
			if match(probe) && !in.node(probe.Node).Down {
				all = append(all, path{n.ID, probe})
			}
		}
	}
	return all
}

// node returns the node with an ID, or a stand-in for one that is not being checked.
func (in Input) node(id cluster.ID) Node {
	if i := slices.IndexFunc(in.Nodes, func(n Node) bool { return n.ID == id }); i >= 0 {
		return in.Nodes[i]
	}
	return Node{ID: id, Name: in.nameOf(id)}
}

func (in Input) nameOf(id cluster.ID) string {
	if name := in.OtherNames[id]; name != "" {
		return name
	}
	return id.Short()
}

// describePaths returns a text such as "from a, b; to a".
func (in Input) describePaths(node cluster.ID, paths []path) string {
	var from, to, parts []string
	for _, p := range paths {
		if p.Node == node {
			from = append(from, in.node(p.from).Name)
		} else {
			to = append(to, in.node(p.Node).Name)
		}
	}
	if len(from) > 0 {
		parts = append(parts, "from "+listNames(from))
	}
	if len(to) > 0 {
		parts = append(parts, "to "+listNames(to))
	}
	return strings.Join(parts, "; ")
}

func listNames(names []string) string {
	const maxNames = 5
	slices.Sort(names)
	if len(names) > maxNames {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames], ", "), len(names)-maxNames)
	}
	return strings.Join(names, ", ")
}

// portKinds describes what each port carries.
var portKinds = []struct {
	purpose, protocol, consequence string
	severity                       Severity
}{
	{"RPC", "TCP", "replication, logs and exec fail between these nodes", Critical},
	{"gossip", "TCP", "these nodes may miss changes to services", Warning},
	{"gossip", "UDP", "DNS updates and failure detection are slower", Warning},
	{"WireGuard", "UDP", "allocations in bridge mode cannot reach each other across these nodes", Critical},
}

func judgePorts(r *report, in Input) {
	for _, kind := range portKinds {
		failed := in.paths(func(p api.PortFacts) bool {
			return p.Error != "" && p.Purpose == kind.purpose && p.Protocol == kind.protocol
		})
		for id, own := range hosthealth.BlameNodes(failed, path.ends) {
			first := own[max(0, slices.IndexFunc(own, func(p path) bool { return p.Node == id }))]
			port := fmt.Sprintf("%s port %d", kind.protocol, first.Port)
			r.add(kind.severity, fmt.Sprintf("%s (%s) is blocked, so %s", port, kind.purpose, kind.consequence),
				fmt.Sprintf("Allow %s between all nodes, in the host's firewall and the cloud provider's. Check that the node advertises a reachable address.", port),
				in.node(id).subject(first.Error+" "+in.describePaths(id, own)))
		}
	}
}

// minMTU is the size of the tunnel's packets at its lowest MTU, over IPv4.
const minMTU = 572

func judgeMTU(r *report, in Input) {
	for id, own := range hosthealth.BlameNodes(in.paths(func(p api.PortFacts) bool { return p.MTU > 0 }), path.ends) {
		worst := slices.MinFunc(own, func(a, b path) int { return a.MTU - b.MTU })
		message := "The network drops large UDP packets, so the tunnel must lower its MTU, and transfers stall until it does"
		if worst.MTU < minMTU {
			message = "The network drops all but small UDP packets, so transfers between allocations stall"
		}
		r.add(severityIf(worst.MTU < minMTU), message,
			fmt.Sprintf("Allow packets of %d bytes, or IP fragments, on the routers, VPNs and switches between the nodes.", worst.WantedMTU),
			in.node(id).subject(fmt.Sprintf("about %d bytes %s", worst.MTU, in.describePaths(id, own))))
	}
}
