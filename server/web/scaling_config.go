// This file implements the autoscaling configuration and its effect on job updates.

package web

import (
	"fmt"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

func readAutoscaling(_ *request, sn *state.Snapshot) (readResult, error) {
	config, err := sn.Autoscaling()
	if err != nil {
		return readResult{}, err
	}
	return staticResult(config, state.AutoscalingKey()), nil
}

func (h *apiHandler) writeAutoscaling(r *request) (writeResult, error) {
	var req cluster.AutoscalingConfig
	if err := r.decode("autoscaling", &req); err != nil {
		return writeResult{}, err
	}
	if err := req.Check(); err != nil {
		return writeResult{}, err
	}
	if c, ok := h.Core.(aclEnforcer); ok { // a server of the first release would discard different versions of scaled jobs than the others
		if err := c.CheckAuthSupported(); err != nil {
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "update autoscaling configuration: %w", err)
		}
	}
	return h.writeOnce(r, func(sn *state.Snapshot) (writeResult, error) {
		old, err := sn.Autoscaling()
		if err != nil {
			return writeResult{}, err
		}
		if check := r.query.Get("cas"); check != "" && check != strconv.FormatUint(old.ModifyIndex, 10) {
			return writeResult{}, cluster.Errorf(cluster.CodeConflict, "update autoscaling configuration: it was modified concurrently: read it again")
		}
		next := req
		next.CreateIndex, next.ModifyIndex = old.CreateIndex, 0
		swap, err := sn.PutAutoscaling(next)
		if err != nil {
			return writeResult{}, err
		}
		result, err := h.applySwap(r, swap)
		return writeResult{index: result.Index}, err
	})
}

// preserveAutoscaledCounts gives autoscaled groups their counts from the old version, within the
// new limits, and warns of each changed count. Otherwise every job update would reset them to the
// count in the job file. scaled reports whether the job has such groups.
func preserveAutoscaledCounts(sn *state.Snapshot, job, old *cluster.Job) (warnings cluster.Problems, scaled bool) {
	if config, err := sn.Autoscaling(); err != nil || !config.Enabled || config.DryRun || old == nil || old.Stop {
		return nil, false
	}
	next := job.KeepingScaled(old)
	for i := range job.TaskGroups {
		before, g := &job.TaskGroups[i], &next.TaskGroups[i]
		scaled = scaled || g.Scales()
		if before.Count != g.Count {
			warnings = append(warnings, cluster.Problem{Path: cluster.Path("").Label("group", g.Name).Field("count"),
				Text: fmt.Sprintf("the count stays at %d, because autoscaling manages it: `cluster job run -preserve-counts=false` resets it to %d", g.Count, before.Count)})
		}
	}
	job.TaskGroups = next.TaskGroups
	return warnings, scaled
}
