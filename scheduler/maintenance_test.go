package scheduler

import "github.com/cluster/cluster/cluster"

// maintain starts a node's maintenance, or ends the time for which it is awaited.
func (c *clusterSim) maintain(name string, awaited bool) {
	c.changeNode(name, func(n *cluster.Node) {
		if c.maintenance = map[cluster.ID]bool{n.ID: awaited}; !awaited {
			return
		}
		setNode(n, "drain=0", c.now)
		c.displaced = map[string][]int32{}
		for _, a := range c.allocs {
			if a.NodeID == n.ID && !a.Terminal() {
				c.displaced[a.TaskGroup] = append(c.displaced[a.TaskGroup], a.Index)
			}
		}
	})
}

// endMaintenance makes the node eligible, and schedules the evaluation of Return, if any.
func (c *clusterSim) endMaintenance(name string) string {
	var id cluster.ID
	c.changeNode(name, func(n *cluster.Node) {
		id, n.DrainStrategy, n.SchedulingEligibility = n.ID, nil, cluster.NodeEligible
	})
	eval := Return(c.input(nil), id)
	if eval == nil {
		return "nothing\n"
	}
	plan := c.plan(eval)
	return c.describe(&plan)
}
