package planner

import "github.com/cluster/cluster/cluster"

// Looks is the former name of [Planner.AutoscalerStatuses].
//
// Deprecated: Use [Planner.AutoscalerStatuses].
func (p *Planner) Looks() (all []cluster.AutoscalerStatus) {
	return p.AutoscalerStatuses()
}
