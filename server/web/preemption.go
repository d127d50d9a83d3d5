// This file shows both sides of a preemption, as far as the caller may read the other job.

package web

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// readableAlloc returns an allocation of any namespace, or nil if it does not exist or the caller
// may not read it.
func readableAlloc(r *request, sn *state.Snapshot, id cluster.ID) *cluster.Allocation {
	if a := sn.Alloc(id); a != nil && r.authorizer.May(api.ReadJob, allocResource(a)) {
		return a
	}
	return nil
}

// preemptedAllocs returns the plan's first victims that the caller may read, or nil.
func preemptedAllocs(r *request, sn *state.Snapshot, plan *cluster.Plan) (stubs []api.AllocListStub) {
	for i := range plan.Places {
		if plan.Places[i].Preemption == nil {
			continue
		}
		for _, id := range plan.Places[i].Preemption.Victims {
			if a := readableAlloc(r, sn, id); a != nil && len(stubs) < api.MaxPlacements {
				stubs = append(stubs, api.StubOf(a))
			}
		}
	}
	return stubs
}

// checkPreemptionSupported rejects enabling preemption while an older server would ignore the
// setting, or could not apply the plans.
func (h *apiHandler) checkPreemptionSupported(config cluster.PreemptionConfig) error {
	if c, ok := h.Core.(interface{ CheckSupported(state.Kind) error }); ok && config != (cluster.PreemptionConfig{}) {
		if err := c.CheckSupported(state.KindCommitPreemptions); err != nil {
			return cluster.Errorf(cluster.CodeRejected, "enable preemption: %w", err)
		}
	}
	return nil
}
