// This file predicts the effect on the servers' quorum and on the ingress.

package impact

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// works reports whether the node is up, and reports none of those faults.
func (in Input) works(id cluster.ID, faults ...cluster.NodeFaultKind) bool {
	return in.isUp(id) && !slices.ContainsFunc(in.Members[id].Faults, func(f cluster.NodeFault) bool {
		return f.Volume.IsZero() && slices.Contains(faults, f.Kind)
	})
}

// quorumImpact returns nil unless the node is a voting server.
func (in Input) quorumImpact(h host, drain bool) *api.ClusterImpact {
	voters, left, votes := 0, 0, false
	for _, peer := range in.Peers {
		if !peer.Voter {
			continue
		}
		if voters++; peer.ID == h.id {
			votes = true
		} else if in.works(peer.ID, cluster.FaultRaftLog, cluster.FaultRaftDataLost) {
			left++
		}
	}
	const consequence = ", so nothing can be changed or rescheduled"
	count := fmt.Sprintf("%d of %d voting servers would be left", left, voters)
	switch {
	case !votes:
		return nil
	case drain:
		return &api.ClusterImpact{Reason: "its server keeps running during a drain"}
	case 2*left > voters:
		return &api.ClusterImpact{Reason: count}
	case voters == 1:
		return &api.ClusterImpact{Lost: true, Reason: "it is the only voting server" + consequence, Remedy: "Run three servers"}
	case left == voters-1:
		return &api.ClusterImpact{Lost: true, Reason: count + consequence, Remedy: "Add a third server"}
	}
	return &api.ClusterImpact{Lost: true, Reason: count + consequence, Remedy: "Bring the failed servers back"}
}

// ingressImpact returns nil unless the node runs the ingress. Only a virtual IP is the address of
// several nodes.
func (in Input) ingressImpact(h host, drain bool) *api.ClusterImpact {
	self := in.Members[h.id]
	if !self.Ingress.IsValid() {
		return nil
	}
	var sharing, others []string
	for id, m := range in.Members {
		switch {
		case id == h.id || !m.Ingress.IsValid() || !in.works(id, cluster.FaultIngress):
		case m.Ingress != self.Ingress:
			others = append(others, m.Name)
		case m.HoldsVirtualIP && !self.HoldsVirtualIP:
			return &api.ClusterImpact{Reason: fmt.Sprintf("the virtual IP %s stays on node %s", self.Ingress, m.Name)}
		case in.works(id, cluster.FaultVirtualIP):
			sharing = append(sharing, m.Name)
		}
	}
	switch {
	case len(sharing) > 0:
		return &api.ClusterImpact{Reason: fmt.Sprintf("the virtual IP %s moves to %s", self.Ingress, oneOf(sharing))}
	case drain:
		return &api.ClusterImpact{Reason: fmt.Sprintf("it keeps serving at %s during a drain", self.Ingress)}
	case len(others) > 0:
		return &api.ClusterImpact{Reason: fmt.Sprintf("its address %s stops responding, but the ingress also runs on %s", self.Ingress, nodeList(others)),
			Remedy: "Give clients a DNS record for each ingress node, or set a virtual IP with `cluster ingress enable -virtual-ip IP/PREFIX`"}
	}
	return &api.ClusterImpact{Lost: true, Reason: fmt.Sprintf("no other node runs a working ingress, so %s stops responding", self.Ingress),
		Remedy: "Run the ingress on a second node, with a virtual IP: `cluster ingress enable -virtual-ip IP/PREFIX`"}
}

// nodeList returns a phrase such as "nodes a and b", with at most three names.
func nodeList(names []string) string {
	slices.Sort(names)
	if len(names) > 3 {
		names = append(names[:2], fmt.Sprintf("%d others", len(names)-2))
	}
	last := len(names) - 1
	if last == 0 {
		return "node " + names[0]
	}
	return "nodes " + strings.Join(names[:last], ", ") + " and " + names[last]
}

func oneOf(names []string) string {
	if len(names) == 1 {
		return nodeList(names)
	}
	return "one of " + nodeList(names)
}
