// This file prints the nodes that a plan chooses for services that need a particular host.

package composecmd

import "github.com/cluster/cluster/internal/project"

func (p *composeProject) printPins(plan *project.Plan) {
	for _, step := range plan.Pins {
		if l := step.Locality; l.Requires(step.Pin) {
			p.Out.Line("Service %s always runs on node %s, without failover, because %s", l.Service, step.Pin.NodeName, l.Reason())
		} else {
			p.Out.Line("Service %s prefers node %s, because %s", l.Service, step.Pin.NodeName, l.Reason())
		}
	}
	if len(plan.Pins) > 0 && !p.IsSet("node") {
		p.Out.Line("  `up --node NAME` chooses another node.")
	}
}
