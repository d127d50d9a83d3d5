package scheduler

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

// A server or node without prestaging support would run both allocations at once.
func TestNoPrestagingWithOlderServerOrNode(t *testing.T) {
	for _, c := range []struct {
		name          string
		servers, node bool // support prestaging
		stops         int  // in the first plan
	}{{"nobody", true, true, 0}, {"a server", false, true, 1}, {"the node", true, false, 1}} {
		w := newClusterSim()
		w.addNode([]string{"n1"})
		if c.node {
			w.changeNode("n1", func(n *cluster.Node) { n.Attributes = map[string]string{cluster.AttributeStandby: "1"} })
		}
		w.setJob("service / web count=1")
		w.schedule()
		w.runAgents()
		w.watch()
		w.setJob("service / web count=1 command=v1")
		in := w.input(w.newEval())
		in.Standby = c.servers
		if plan := Schedule(in); len(plan.Stops) != c.stops || len(plan.Places) != 1 {
			t.Errorf("%s is older: %d stops and %d placements, want %d and 1", c.name, len(plan.Stops), len(plan.Places), c.stops)
		}
	}
}
