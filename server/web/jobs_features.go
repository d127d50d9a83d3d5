// This file refuses job settings that an older server or the namespace's quota rules out.

package web

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// checkGatedFeature rejects a job with a setting that some server does not support.
func (h *apiHandler) checkGatedFeature(job *cluster.Job) error {
	c, gated := h.Core.(interface{ CheckSupported(state.Kind) error })
	level, feature := job.FeatureLevel()
	if !gated || level == 0 {
		return nil
	}
	if err := c.CheckSupported(state.FeatureLevelNeeds(level)); err != nil {
		return cluster.Errorf(cluster.CodeOf(err), "job %q uses %s: %w", job.ID, feature, err)
	}
	return nil
}

func (h *apiHandler) readJobFeatures(_ *request, sn *state.Snapshot) (readResult, error) {
	servers := cluster.NewestFeatureLevel()
	c, gated := h.Core.(interface{ CheckSupported(state.Kind) error })
	for gated && servers > 0 && c.CheckSupported(state.FeatureLevelNeeds(servers)) != nil {
		servers--
	}
	features := api.JobFeatures{Level: servers, ServerLevel: servers, DeclaredRoutes: h.checkDeclaredRoutesSupported() == nil}
	for n := range sn.Nodes() {
		if n.Alive() {
			features.Level = min(features.Level, n.FeatureLevel())
		}
	}
	return staticResult(features, state.TableKey(state.Nodes)), nil
}

// checkUnlimitedMemory rejects a job with a task that has no memory limit, if its namespace has a
// memory quota.
func checkUnlimitedMemory(sn *state.Snapshot, job *cluster.Job) error {
	ns := sn.Namespace(job.Namespace)
	if ns == nil || ns.Quota == "" || job.Stop {
		return nil
	}
	quota, err := sn.Quota(ns.Quota)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(cluster.QuotaUsage{}.Against(quota), func(a cluster.Amount) bool { return a.Name == "memory" && a.Limit >= 0 }) {
		return nil
	}
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for k := range g.Tasks {
			if t := &g.Tasks[k]; t.HasUnlimitedMemory() {
				return cluster.ErrorUnlimitedMemory.Errorf(cluster.CodeRejected, "task %q of job %q has no memory limit (memory_hard_limit = -1), but quota %q limits the memory of namespace %q: "+
					"give the task a memory limit, or use a namespace without a memory quota", t.Name, job.ID, ns.Quota, ns.Name)
			}
		}
	}
	return nil
}
