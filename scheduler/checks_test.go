package scheduler

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

// A node on version 0.1.0 would mark every allocation with an unknown check type unhealthy.
func TestScriptAndGRPCChecksNeedCapableNode(t *testing.T) {
	for _, c := range []struct {
		kind   string
		knows  bool
		places int
	}{{"script", true, 1}, {"script", false, 0}, {"grpc", false, 0}, {"http", false, 1}} {
		w := newClusterSim()
		w.addNode([]string{"n1"})
		if c.knows {
			w.changeNode("n1", func(n *cluster.Node) { n.Attributes[cluster.AttributeChecks] = "1" })
		}
		w.setJob("service / web count=1")
		w.job.TaskGroups[0].Services = []cluster.Service{{Name: "web", Checks: []cluster.Check{{Type: c.kind}}}}
		if plan := Schedule(w.input(w.newEval())); len(plan.Places) != c.places {
			t.Errorf("%s, node supports it = %v: %d placements, want %d", c.kind, c.knows, len(plan.Places), c.places)
		}
	}
}
