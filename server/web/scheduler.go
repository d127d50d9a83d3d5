// This file implements the scheduler configuration routes.

package web

import (
	"cmp"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) schedulerEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.SchedulerRead:  {read: readScheduler},
		api.SchedulerWrite: {write: h.writeScheduler, audit: "write scheduler configuration"},
	}
}

func readScheduler(_ *request, sn *state.Snapshot) (readResult, error) {
	config, err := sn.SchedulerConfig()
	if err != nil {
		return readResult{}, err
	}
	config.SchedulerAlgorithm = cmp.Or(config.SchedulerAlgorithm, cluster.AlgorithmBinpack)
	settings := api.SchedulerSettings{SchedulerConfig: config, PreemptionConfig: api.PreemptionSettings(config.PreemptionConfig), PauseEvalBroker: config.PauseEvalBroker}
	return staticResult(api.SchedulerResponse{SchedulerConfig: settings}, state.SchedulerConfigKey()), nil
}

func (h *apiHandler) writeScheduler(r *request) (writeResult, error) {
	var req api.SchedulerSettings
	if err := r.decode("scheduler configuration", &req); err != nil {
		return writeResult{}, err
	}
	if err := cluster.CheckAlgorithm(req.SchedulerAlgorithm); err != nil {
		return writeResult{}, err
	}
	if err := rejectUnenforced("scheduler configuration", []unenforcedSetting{
		{"RejectJobRegistration", req.RejectJobRegistration, "use ACL policies to control job submission"},
		{"NodeLimitForFeasibilityChecks", req.NodeLimitForFeasibilityChecks != 0, "all nodes are always considered"},
	}); err != nil {
		return writeResult{}, err
	}
	preemption := cluster.PreemptionConfig(req.PreemptionConfig)
	if err := cmp.Or(h.checkOversubscription(req.MemoryOversubscriptionEnabled), h.checkPreemptionSupported(preemption)); err != nil {
		return writeResult{}, err
	}
	if c, ok := h.Core.(interface{ CheckSupported(state.Kind) error }); ok && req.PauseEvalBroker {
		if err := c.CheckSupported(state.KindDeleteEvals); err != nil { // an older leader would keep scheduling
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "pause the eval broker: %w", err)
		}
	}
	check := r.query.Get("cas")
	want, err := strconv.ParseUint(cmp.Or(check, "0"), 10, 64)
	if err != nil {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "invalid cas %.40q: expected the configuration's ModifyIndex, or 0 if it has never been changed", check)
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		if result, before := h.cachedResult(r); before {
			return writeResult{api.SchedulerUpdate{Updated: true, Index: result.Index}, result.Index}, nil
		}
		old, err := sn.SchedulerConfig()
		if err != nil {
			return writeResult{}, err
		}
		neverChanged := old.ModifyIndex == sn.MetaIndex(metakey.Cluster) // since the bootstrap stored it
		if check != "" && old.ModifyIndex != want && !(want == 0 && neverChanged) {
			return writeResult{api.SchedulerUpdate{Index: sn.Index()}, sn.Index()}, nil
		}
		next := req.SchedulerConfig
		next.PauseEvalBroker, next.CreateIndex, next.ModifyIndex = req.PauseEvalBroker, old.CreateIndex, 0
		next.PreemptionConfig = preemption
		next.SchedulerAlgorithm = cmp.Or(next.SchedulerAlgorithm, old.SchedulerAlgorithm)
		swap, err := sn.PutSchedulerConfig(next)
		if err != nil {
			return writeResult{}, err
		}
		result, err := h.applySwap(r, swap)
		return writeResult{api.SchedulerUpdate{Updated: err == nil, Index: result.Index}, result.Index}, err
	})
}

// checkOversubscription rejects enabling memory oversubscription while an older server would
// discard the tasks' memory limits.
func (h *apiHandler) checkOversubscription(oversubscription bool) error {
	if c, ok := h.Core.(aclEnforcer); ok && oversubscription {
		if err := c.CheckAuthSupported(); err != nil {
			return cluster.Errorf(cluster.CodeRejected, "enable memory oversubscription: %w", err)
		}
	}
	return nil
}

// pausedBrokerWarning warns that a job will not be scheduled while the evaluation broker is paused.
func pausedBrokerWarning(sn *state.Snapshot) cluster.Problems {
	if !sn.IsEvalBrokerPaused() {
		return nil
	}
	return cluster.Problems{{Text: "the job is not scheduled: " + cluster.BrokerPausedAdvice}}
}
